//! Handles that one version prints and another extends and releases.

use crate::support::{Build, Cli, Deployment};

/// The arguments of `acquire`. The last one is a resource.
const LOCKS: &[&[&str]] = &[
    &["plain"],
    &["--fencing", "fenced"],
    &["space, colon: 100% é"],
    &["--shared", "shared"],
    &["--permits", "2", "permit"],
    &["-r", "first, with comma", "-r", "second"],
];

#[test]
fn handles_work_across_versions() {
    let deployment = Deployment::independent(1);
    let cli = |build| Cli::with_nodes(build, &deployment.urls).env("QUORLOCK_KEY_PREFIX", "locks/");
    for builds in Build::PAIRS {
        let [writer, reader] = builds.map(cli);
        for args in LOCKS {
            let resource = args.last().unwrap();
            let remaining = || {
                let status = writer.stdout(&["status", "--json", resource]);
                let status: serde_json::Value = serde_json::from_str(&status).unwrap();
                status["holders"][0]["remaining_secs"].as_f64().unwrap()
            };
            let handle = writer.stdout(&[&["acquire", "-n", "-t", "10m"], *args].concat());
            let handle = handle.trim_end();

            // Without `-t`, the TTL comes from the handle.
            reader.stdout(&["extend", handle]);
            assert!((300.0..=601.0).contains(&remaining()), "{handle}");
            reader.stdout(&["extend", "-t", "1h", handle]);
            assert!(remaining() > 3000.0, "{handle}");
            reader.stdout(&["extend", handle]);
            assert!((300.0..=601.0).contains(&remaining()), "{handle}");

            reader.stdout(&["release", handle]);
            writer.run(&["status", resource]).expect_code(1);
            reader.run(&["release", handle]).expect_code(75);
        }
    }
}
