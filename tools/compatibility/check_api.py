#!/usr/bin/env python3
"""Fails if the libraries no longer provide part of the released API or a released Cargo feature.

Usage: check_api.py FOLDER, where FOLDER holds the current listings. Run by .ci/public-api.

The baseline is read from git history, so regenerating the committed listings cannot hide a removal.

cargo-semver-checks is not used, because it does not detect a changed parameter, field or return type. This script
compares whole signatures.
"""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parent.parent
RELEASE = (HERE / "release").read_text().strip()


def released_file(path: str) -> str:
    return subprocess.check_output(["git", "show", f"{RELEASE}:{path}"], cwd=ROOT, text=True)


def released_listing(crate: str) -> str:
    """Finds the listing by name, because its directory may have moved since the release."""
    paths = subprocess.check_output(["git", "ls-tree", "-r", "--name-only", RELEASE], cwd=ROOT, text=True)
    return released_file(next(path for path in paths.splitlines() if path.endswith(f"/public-api/{crate}.txt")))


def promises(crate: str, listing: str) -> set[str]:
    """Returns the facts in a listing that user code can depend on."""
    # Types of sibling crates are listed under their private module paths, which may change.
    own = crate.replace("-", "_")
    listing = re.sub(rf"\b(?!{own}::)(redlock_\w+)(?:::[a-z_0-9]+)+(?=::[A-Z])", r"\1", listing)
    # These modules repeat types of the crate root. A signature may name either path, but each declaration counts.
    reference = rf"(?<!struct )(?<!enum )(?<!trait )(?<!use )\b{own}::(?:config|error|status|transport)(?=::[A-Z])"
    listing = re.sub(reference, own, listing)
    # The trait defines its methods, whether or not an impl overrides them.
    listing = re.sub(r"(?m)^(impl\b.* for ([\w:]+).*(?:\npub type .*)*)(?:\npub fn \2(?:<.*?>)?::.*)+", r"\1", listing)
    # A manual impl may become a derived one. The `traits` lines cover both.
    listing = re.sub(r"(?m)^impl\b.* core::\w+::(?:Debug|Clone|Default) for .*$", "", listing)
    found: set[str] = set()
    for line in filter(None, listing.splitlines()):
        if line.startswith("traits "):
            name, traits = line.removeprefix("traits ").split(": ")
            found.update(f"impl {trait} for {name}" for trait in traits.split())
        else:
            found.update([line, line.replace("pub const fn ", "pub fn ")])
    return found


def features(manifest: str) -> set[str]:
    return {f"feature {name}" for name in tomllib.loads(manifest).get("features", {})}


def broken_promises(member: str, listings: Path) -> set[str]:
    """Returns what a workspace member of the release provided and no longer provides."""
    manifest = released_file(f"{member}/Cargo.toml")
    package = tomllib.loads(manifest)["package"]
    crate = package["name"]
    if package.get("publish") is False or crate == "redlock-cli":
        return set()
    released = promises(crate, released_listing(crate))
    current = promises(crate, (listings / f"{crate}.txt").read_text())
    return (released - current) | (features(manifest) - features((ROOT / member / "Cargo.toml").read_text()))


def main() -> None:
    members = tomllib.loads(released_file("Cargo.toml"))["workspace"]["members"]
    broken = [f"  {member}: {line}" for member in members for line in broken_promises(member, Path(sys.argv[1]))]
    if broken:
        heading = f"API of release {RELEASE[:7]} was removed or changed; restore it, deprecated if necessary:"
        sys.exit("\n".join([heading, *sorted(broken)]))
    print(f"the public API is compatible with release {RELEASE[:7]}")


if __name__ == "__main__":
    main()
