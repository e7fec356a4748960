//! Detects which test requirements this machine meets, and generates the macro behind
//! `#[requires]`.
//!
//! The standard test harness can only ignore a test at compile time, so detection has to happen
//! here.

#[allow(dead_code, unreachable_pub, reason = "shared with the library")]
mod src {
    pub mod discovery;
}

use src::discovery::{self, Program, SUPPORTED_VERSIONS};
use std::net::TcpListener;
#[cfg(unix)]
use std::os::unix::fs::symlink;
#[cfg(windows)]
use std::os::windows::fs::symlink_file as symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let out_dir = PathBuf::from(env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?);

    // A Windows build runs under Wine, where it cannot control this machine's programs.
    let is_unix = env::var_os("CARGO_CFG_UNIX").is_some();
    let programs = discovery::installed();
    // Required servers are never a reason to ignore a test: the test fails instead.
    let has_servers = is_unix && (discovery::servers_are_required() || !programs.is_empty());
    let has_tls = programs.iter().any(Program::supports_tls);
    // The simulator imitates every supported version except Redis 6.2.
    let has_simulated_version = programs.iter().any(|program| {
        program.version >= (7, 0)
            && SUPPORTED_VERSIONS.contains(&(program.product.as_str(), program.version))
    });
    let has_bash = run("bash", &["--version"]).is_some();
    let has_kvrocks = run("kvrocks", &["--version"]).is_some();
    let has_twemproxy = has_servers && run("nutcracker", &["--version"]).is_some();

    let requirements = [
        (
            "servers",
            has_servers,
            "needs redis-server 6.2 or later, or valkey-server, in PATH",
        ),
        (
            "tls_server",
            has_tls || discovery::servers_are_required(),
            "needs redis-server 6.2 or later, or valkey-server, with TLS support in PATH",
        ),
        (
            "simulated_version",
            has_simulated_version || discovery::servers_are_required(),
            "needs Redis 7.0 or 8.6, or Valkey 8.1 or 9.1, in PATH",
        ),
        (
            "kvrocks",
            has_kvrocks || discovery::servers_are_required(),
            "needs `kvrocks` in PATH",
        ),
        (
            "twemproxy",
            has_twemproxy || discovery::servers_are_required(),
            "needs `nutcracker`, and redis-server 6.2 or later or valkey-server, in PATH",
        ),
        (
            "socks_proxy",
            discovery::search_path()
                .into_iter()
                .any(|dir| dir.join("microsocks").is_file()),
            "needs `microsocks` in PATH",
        ),
        (
            "terminal",
            has_bash && run("script", &["--version"]).is_some(),
            "needs `script` from util-linux, and `bash`",
        ),
        ("bash", has_bash, "needs `bash`"),
        (
            "util_linux",
            run("setsid", &["--version"]).is_some() && run("setpriv", &["--version"]).is_some(),
            "needs `setsid` and `setpriv` from util-linux",
        ),
        (
            "gnu_timeout",
            run("timeout", &["--foreground", "10", "true"]).is_some(),
            "needs `timeout` from GNU coreutils",
        ),
        ("jq", run("jq", &["--version"]).is_some(), "needs `jq`"),
        ("git", run("git", &["--version"]).is_some(), "needs `git`"),
        (
            "pid_namespaces",
            run("unshare", &["--pid", "--fork", "--mount-proc", "true"]).is_some(),
            "needs permission to create PID namespaces with `unshare`",
        ),
        (
            "root",
            run("id", &["-u"]).is_some_and(|id| id == b"0\n"),
            "needs to run as root",
        ),
        (
            "ipv6",
            TcpListener::bind("[::1]:0").is_ok(),
            "needs the IPv6 loopback address",
        ),
    ];

    let rules = requirements.map(|(name, is_met, reason)| {
        let ignore_because =
            |reason: &str| format!("#[allow(unused_attributes)] #[ignore = {reason:?}]");
        let ignore = if !is_unix && name != "ipv6" {
            ignore_because("needs Unix")
        } else if is_met {
            String::new()
        } else {
            ignore_because(reason)
        };
        format!("({name} $($test:tt)*) => {{ {ignore} $($test)* }};\n")
    });

    let code = format!(
        "#[doc(hidden)] #[macro_export] macro_rules! ignore_unless {{ {} }}\n\
         /// Whether tests marked `#[requires(servers)]` run in this build.\n\
         pub const SERVER_TESTS_ENABLED: bool = {has_servers};\n",
        rules.concat()
    );
    fs::write(out_dir.join("requirements.rs"), code)?;

    if !is_unix {
        // No installed program changes the result, and Windows restricts the links that `watch`
        // creates.
        return Ok(());
    }
    if !has_servers {
        println!(
            "cargo::warning=no redis-server 6.2 or later and no valkey-server found: tests that \
             need one are reported as ignored"
        );
    }

    println!("cargo::rerun-if-env-changed=PATH");
    println!("cargo::rerun-if-env-changed=REDLOCK_TEST_SERVERS");
    if !has_tls || !has_simulated_version || !has_kvrocks || !has_twemproxy {
        println!("cargo::rerun-if-env-changed=REDLOCK_REQUIRE_SERVERS");
    }
    watch(&watched_paths(), &out_dir.join("missing"))
}

/// Returns the standard output of a command if it succeeds.
fn run(program: &str, args: &[&str]) -> Option<Vec<u8>> {
    let output = Command::new(program).args(args).output().ok()?;
    output.status.success().then_some(output.stdout)
}

/// Returns the paths at which a relevant executable is installed, or may be installed later.
fn watched_paths() -> Vec<PathBuf> {
    let mut names = [
        "redis-server",
        "valkey-server",
        "kvrocks",
        "nutcracker",
        "microsocks",
        "script",
        "unshare",
        "bash",
        "setsid",
        "setpriv",
        "jq",
        "git",
    ]
    .map(String::from)
    .to_vec();
    for (product, (major, minor)) in SUPPORTED_VERSIONS {
        names.push(format!("{}-server-{major}.{minor}", product.to_lowercase()));
    }

    let mut paths = discovery::candidates();
    for dir in discovery::search_path() {
        paths.extend(names.iter().map(|name| dir.join(name)));
    }
    paths
}

/// Makes Cargo run this script again when one of `paths` changes, appears or disappears.
///
/// Cargo treats a missing watched file as always changed, which would rebuild the tests on every
/// run. It skips dangling links in a watched directory, however, so missing files are watched
/// through links.
fn watch(paths: &[PathBuf], links: &Path) -> io::Result<()> {
    if links.exists() {
        fs::remove_dir_all(links)?;
    }
    fs::create_dir(links)?;

    for (index, path) in paths.iter().enumerate() {
        if path.is_file() {
            println!("cargo::rerun-if-changed={}", path.display());
        } else if !path.exists() {
            symlink(path, links.join(index.to_string()))?;
        }
    }

    // Creating the links must not count as a change.
    fs::File::open(links)?.set_modified(std::time::UNIX_EPOCH)?;
    println!("cargo::rerun-if-changed={}", links.display());
    Ok(())
}
