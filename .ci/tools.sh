# shellcheck shell=bash
# Installs tools on first use. Source this file from the repository root.
# Debian packages are installed system-wide; everything else goes to target/tools.
# With REDLOCK_INSTALL_TOOLS=no, a missing Debian or PyPI tool is an error instead.

tools=$PWD/target/tools

may_install() {
  [[ ${REDLOCK_INSTALL_TOOLS-} != no ]]
}

# require COMMAND SOURCE: fails if COMMAND is missing, and says where to get it.
require() {
  if ! command -v "$1" >/dev/null; then
    echo "$1 is not in PATH; install it ($2)" >&2
    return 1
  fi
}

# use_debian COMMAND PACKAGE...: installs the packages if COMMAND is missing.
use_debian() {
  if ! may_install || ((EUID != 0)); then
    require "$1" "Debian: ${*:2}"
  elif ! command -v "$1" >/dev/null; then
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${@:2}" >/dev/null
  fi
}

# use_conda NAME PACKAGE...: puts conda-forge packages first in PATH. Dependencies are left out, because they would
# replace the system's C toolchain.
use_conda() {
  local prefix=$tools/$1
  shift
  if [[ $(cat "$prefix/.complete" 2>/dev/null) != "$*" ]]; then
    rm -rf "$prefix"
    micromamba create --yes --quiet --no-rc --no-deps --override-channels --channel conda-forge --prefix "$prefix" "$@"
    echo "$*" >"$prefix/.complete"
  fi
  export PATH=$prefix/bin:$PATH
}

# use_python NAME REQUIREMENT...: puts a virtual environment with these PyPI packages first in PATH.
use_python() {
  local prefix=$tools/$1 requirement
  shift
  if [[ $(cat "$prefix/.complete" 2>/dev/null) != "$*" ]]; then
    if ! may_install; then
      for requirement; do
        require "${requirement%%==*}" "PyPI: $requirement"
      done
      return
    fi
    python3 -m venv --clear "$prefix"
    "$prefix/bin/pip" install --quiet --disable-pip-version-check --no-compile "$@"
    echo "$*" >"$prefix/.complete"
  fi
  export PATH=$prefix/bin:$PATH
}

# use_rust VERSION TARGET...: selects that toolchain, with the standard library for the host and each TARGET.
use_rust() {
  local version=$1 target packages=("rust=$1")
  shift
  for target in "$(rustc --print host-tuple)" "$@"; do
    packages+=("rust-std-$target=$version")
  done
  use_conda "rust-$version" "${packages[@]}"
}

# with_clippy COMMAND...: lints the workspace members that COMMAND compiles, and denies warnings. A separate
# `cargo clippy` would check all their dependencies a second time.
with_clippy() {
  RUSTC_WORKSPACE_WRAPPER=clippy-driver CLIPPY_ARGS=-Dwarnings "$@"
}
