//! The build script. It assembles each Lua script from the files in `lua/`, and writes its source
//! and digest for `redlock/kind/script.rs` to include.
//!
//! Constant evaluation could do the same, but takes several seconds in every compiler run.

mod compact;
mod constants;

use std::{env, fs, io, path::PathBuf};

use sha1_smol::Sha1;

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=lua");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let write_with_digest = |name: &str, source: &str| {
        fs::write(out.join(format!("{name}.sha1")), Sha1::from(source).digest().to_string())?;
        fs::write(out.join(format!("{name}.lua")), source)
    };
    let guard = assemble("parts/guard");
    for (name, source) in scripts() {
        assert!(!source.starts_with("#!"), "the guard would displace the shebang of {name}");
        write_with_digest(name, &format!("{} {source}", guard.trim()))?;
    }
    // Handshakes send these in full.
    for name in ["hidden", "mark"] {
        fs::write(out.join(format!("{name}.lua")), compact::compact(&read(name)))?;
    }
    fs::write(out.join("lost_mark.txt"), constants::text("LOST_MARK", &read("constants")))?;
    write_with_digest("probe", assemble("probe").trim())
}

/// Returns the name of each variant of `Script`, and its source.
fn scripts() -> Vec<(&'static str, String)> {
    vec![
        ("Acquire", assemble("acquire")),
        ("AcquireShared", assemble("acquire_shared")),
        ("Align", assemble("align")),
        ("Batch", assemble("serve")),
        ("Confirm", assemble("confirm")),
        ("ConfirmShared", assemble("confirm_shared")),
        ("Extend", assemble("extend")),
        ("ExtendAll", assemble("extend_all")),
        ("ExtendListed", assemble("extend_listed")),
        ("ExtendPermit", assemble("extend_permit")),
        ("Permit", join(&["permit", "parts/list", "parts/limit", "parts/entered", "permit_among"])),
        ("Queue", assemble("queue")),
        ("Release", assemble("release")),
        ("ReleaseAll", assemble("release_all")),
        ("ReleaseAny", read("release_any")),
        ("ReleaseListed", assemble("release_listed")),
        ("Repair", assemble("repair")),
        ("RepairListed", assemble("repair_listed")),
    ]
}

/// Returns the compacted source of the file `name`, with its includes and constants.
fn assemble(name: &str) -> String {
    compact::compact(&constants::inline(&expand(&read(name)), &read("constants")))
}

/// Returns the files `names`, one after the other and unchanged.
fn join(names: &[&str]) -> String {
    names.iter().map(|name| read(name)).collect()
}

fn read(name: &str) -> String {
    let path = format!("lua/{name}.lua");
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("cannot read {path}: {error}"))
}

/// Replaces each `-- include PART` line of `source` with that file.
fn expand(source: &str) -> String {
    let expand_line = |line: &str| match line.trim().strip_prefix("-- include ") {
        Some(part) => expand(&read(part)),
        None => line.to_owned(),
    };
    source.split_inclusive('\n').map(expand_line).collect()
}
