//! Packet loss in the kernel, confined to a network namespace that ends with the benchmark.

use std::{env, os::unix::process::CommandExt, process::Command};

use crate::Result;

const IN_NAMESPACE: &str = "QUORLOCK_BENCH_IN_NAMESPACE";
const UNSHARE: [&str; 2] = ["--map-root-user", "--net"];

/// Restarts this program in a new network namespace, where the same call then returns.
pub fn enter_namespace(arguments: &[String]) -> Result<()> {
    if env::var_os(IN_NAMESPACE).is_none() {
        run("unshare", &[UNSHARE, ["nft", &rules(1)]].concat())?;
        let mut unshare = Command::new("unshare");
        unshare.args(UNSHARE).arg(env::current_exe()?).args(arguments).env(IN_NAMESPACE, "1");
        return Err(unshare.exec().into());
    }
    if !run("ip", &["link", "show", "up"])?.trim().is_empty() {
        return Err(format!("{IN_NAMESPACE} is set, but the network namespace is not new").into());
    }
    run("ip", &["link", "set", "lo", "up"])?;
    choose_cubic()
}

/// Makes loopback connections use CUBIC, Linux's usual congestion control. A host's BBR would hide
/// the cost of a burst of losses. This is set on the route, because a namespace's default must be
/// one of the host's `tcp_allowed_congestion_control`.
fn choose_cubic() -> Result<()> {
    let route = ["local", "127.0.0.1", "dev", "lo", "table", "local", "congctl", "cubic"];
    run("ip", &[&["route", "replace"][..], &route].concat()).map(drop)
}

/// Starts to drop `permille` of every thousand IP packets. [`enter_namespace`] must have succeeded.
pub fn start(permille: u32) -> Result<()> {
    run("nft", &[&rules(permille)]).map(drop)
}

pub fn stop() -> Result<()> {
    run("nft", &["delete table ip loss"]).map(drop)
}

/// Returns rules that drop packets on arrival, because TCP would notice a drop in the output path.
fn rules(permille: u32) -> String {
    format!(
        "add table ip loss; \
         add chain ip loss input {{ type filter hook input priority 0; }}; \
         add rule ip loss input numgen random mod 1000 < {permille} drop"
    )
}

fn run(program: &str, arguments: &[&str]) -> Result<String> {
    let reason = match Command::new(program).args(arguments).output() {
        Ok(output) if output.status.success() => return Ok(String::from_utf8(output.stdout)?),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(format!("packet loss is unavailable; omit it with cases=. {program} failed: {reason}")
        .into())
}
