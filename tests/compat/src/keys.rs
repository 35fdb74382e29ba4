//! The keys that protect a Sentinel or cluster node against failovers.
//!
//! Locks work even if each version keeps its own copy, so no other test notices a changed name.

use quorlock::testing::Answer;

use crate::support::{Build, Deployment, Facts, Probe, assert_subset, eventually, execute};

/// Lists each key with the first word of its value.
const LIST: &str = "local lines = {}
    for _, key in ipairs(redis.call('KEYS', 'locks/quorlock:*')) do
        lines[#lines + 1] = key .. ' ' .. string.match(redis.call('GET', key), '^%S*')
    end
    return table.concat(lines, '\\n')";

#[test]
fn failover_keys_are_preserved() {
    for release in Build::releases(2) {
        assert_keys_preserved(release, Deployment::sentinel, 1, 1);
        // Each master has a marker, and since format 3 a backup marker and a slot record.
        let count = if release.format >= 3 { 9 } else { 3 };
        assert_keys_preserved(release, Deployment::cluster, 3, count);
    }
}

fn assert_keys_preserved(
    release: &Build,
    deploy: fn(&Build) -> Deployment,
    masters: usize,
    count: usize,
) {
    let observe = |build: &Build, is_complete: &dyn Fn(&Facts) -> bool| {
        let deployment = deploy(release);
        let masters = &deployment.servers[..masters];
        masters.iter().for_each(|it| drop(execute(it, &["ACL", "SETUSER", "default", "allkeys"])));
        let mut probe = Probe::start(build, &deployment.urls);
        // These names reach every master.
        for resource in 0..10 {
            probe.acquire(&format!("exclusive {resource}"));
        }
        eventually(|| {
            let mut keys = Facts::new();
            for master in masters {
                if let Answer::Text(lines) = execute(master, &["EVAL", LIST, "0"]) {
                    keys.extend(lines.lines().map(String::from));
                }
            }
            is_complete(&keys).then(|| keys.clone()).ok_or(format!("{build} stores {keys:#?}"))
        })
    };
    let old = observe(release, &|keys| keys.len() >= count);
    assert_subset(release, &old, &observe(Build::current(), &|keys| keys.len() >= old.len()));
}
