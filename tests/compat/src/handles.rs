//! Handles that one version prints and another extends and releases.

use crate::support::{Build, Cli, Deployment, execute};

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
    for release in Build::releases(2) {
        let deployment = Deployment::independent(release, 1);
        let cli =
            |build| Cli::with_nodes(build, &deployment.urls).env("QUORLOCK_KEY_PREFIX", "locks/");
        for (writer, reader) in release.pairs() {
            let (writer, reader) = (cli(writer), cli(reader));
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
}

/// An interrupted shortening leaves a stamp after the token.
#[test]
fn releases_honour_a_stamped_lock() {
    for release in Build::releases(2) {
        let deployment = Deployment::independent(release, 1);
        let cli =
            |build| Cli::with_nodes(build, &deployment.urls).env("QUORLOCK_KEY_PREFIX", "locks/");
        let (current, old) = (cli(Build::current()), cli(release));
        // The default user has no access to keys until it is given some.
        let server = &deployment.servers[0];
        execute(server, &["ACL", "SETUSER", "default", "allkeys"]);
        for args in LOCKS {
            let resource = args.last().unwrap();
            let handle = current.stdout(&[&["acquire", "-n", "-t", "10m"], *args].concat());
            let (handle, key) = (handle.trim_end(), format!("locks/{resource}"));
            let (token, value) = (&handle[..40], server.get(&key).unwrap().unwrap());
            let stamped = value.replace(token, &format!("{token} stamp {}", u64::MAX));
            execute(server, &["SET", &key, &stamped, "KEEPTTL"]);

            old.run(&["acquire", "-n", "-t", "10m", resource]).expect_code(1);
            assert!(old.stdout(&["status", resource]).contains(&token[..6]), "{handle}");
            old.stdout(&["extend", handle]);
            old.stdout(&["release", handle]);
            current.run(&["status", resource]).expect_code(1);
        }
    }
}
