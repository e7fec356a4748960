//! Client processes that a workload starts, and both ends of the pipes to them.

use serde::Serialize;
use serde::de::DeserializeOwned;
use std::error::Error;
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A connected client process that waits for [`Partner::go`]. It is killed when dropped.
pub(crate) struct Partner {
    child: Child,
    stdout: Lines<BufReader<ChildStdout>>,
}

impl Partner {
    /// Runs this executable with `args` and `ports`, and waits until it has connected.
    pub(crate) fn spawn(args: &[&str], ports: &[u16]) -> Result<Self, Box<dyn Error>> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(args).args(ports.iter().map(u16::to_string));
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let stdout = child
            .stdout
            .take()
            .ok_or("cannot open the child's stdout")?;
        let mut stdout = BufReader::new(stdout).lines();

        let is_ready = stdout
            .next()
            .transpose()?
            .is_some_and(|line| line == "ready");
        let partner = Self { child, stdout };
        if is_ready {
            Ok(partner)
        } else {
            Err("a client process could not connect".into())
        }
    }

    pub(crate) fn go(&mut self) -> Result<(), Box<dyn Error>> {
        let stdin = self
            .child
            .stdin
            .as_mut()
            .ok_or("cannot open the child's stdin")?;
        Ok(stdin.write_all(b"go\n")?)
    }

    /// Waits for the results of the process.
    pub(crate) fn figures<T: DeserializeOwned>(&mut self) -> Result<T, String> {
        let line = self
            .stdout
            .next()
            .and_then(Result::ok)
            .ok_or("a client process exited without results")?;
        serde_json::from_str(&line).map_err(|error| error.to_string())
    }
}

impl Drop for Partner {
    fn drop(&mut self) {
        // The process reports its results only after the replies to its last releases.
        let _best_effort = (self.child.kill(), self.child.wait());
    }
}

/// Reports that the client is connected and waits for the parent to start the run.
pub(crate) fn wait_for_start() -> std::io::Result<()> {
    println!("ready");
    std::io::stdout().flush()?;
    std::io::stdin().read_line(&mut String::new())?;
    Ok(())
}

/// Prints the figures and returns a flag that is set when the client may exit. It must keep running
/// until the parent has counted the keys, so that it can deliver pending releases.
pub(crate) fn send_figures(figures: &impl Serialize) -> Result<Arc<AtomicBool>, Box<dyn Error>> {
    println!("{}", serde_json::to_string(figures)?);
    std::io::stdout().flush()?;

    let should_stop = Arc::new(AtomicBool::new(false));
    let flag = should_stop.clone();
    std::thread::spawn(move || {
        let _ended = std::io::stdin().read_line(&mut String::new());
        flag.store(true, Ordering::Relaxed);
    });
    Ok(should_stop)
}
