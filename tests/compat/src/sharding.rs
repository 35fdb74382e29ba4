//! The mapping of resources to groups of nodes.

use crate::support::{Build, Cli, Deployment, Probe};

const GROUPS: [&str; 5] = ["a", "b", "eu-west-1", "eu-west-2", "zürich"];

fn resources() -> impl Iterator<Item = String> {
    (0..).flat_map(|i| [format!("{i}"), format!("orders/{i}"), format!("{{user{i}}}:é")])
}

#[test]
fn lockers_choose_the_same_group() {
    for release in Build::releases(1) {
        let deployment = Deployment::independent(release, GROUPS.len());
        for count in [2, GROUPS.len()] {
            let groups = GROUPS.iter().zip(&deployment.urls).take(count);
            let groups = groups.flat_map(|(name, url)| [name.to_string(), url.clone()]);
            let args: Vec<_> = ["--sharded".into()].into_iter().chain(groups).collect();
            let [mut old, mut new] = [release, Build::current()].map(|it| Probe::start(it, &args));
            for resource in resources().take(300) {
                let command = format!("group {resource}");
                let group = old.request(&command);
                assert!(GROUPS.contains(&&*group), "{group}");
                assert_eq!(new.request(&command), group, "{resource} has moved since {release}");
            }
            for lock in resources().take(30).map(|resource| format!("exclusive {resource}")) {
                old.acquire(&lock);
                new.expect_taken(&lock);
                old.release();
                new.acquire(&lock);
                old.expect_taken(&lock);
                new.release();
            }
        }
    }
}

#[test]
fn commands_choose_the_same_group() {
    for release in Build::releases(2) {
        let deployment = Deployment::independent(release, GROUPS.len());
        let mut file = String::from("[group.main]\nkey_prefix = 'locks/'\n[group.main.groups]\n");
        for (name, url) in GROUPS.iter().zip(&deployment.urls) {
            file += &format!("'{name}' = ['{url}']\n");
        }
        let [old, new] = [release, Build::current()].map(|build| Cli::with_nodes(build, &[]));
        for cli in [&old, &new] {
            cli.home.write(".config/quorlock.toml", &file);
        }
        for resource in resources().take(12) {
            old.stdout(&["acquire", "-t", "10m", &resource]);
            new.run(&["acquire", "-n", "-t", "10m", &resource]).expect_code(1);
        }
    }
}
