//! Notices changed password files, so that open connections can log in before their login expires.

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        mpsc::{Receiver, Sender, channel},
    },
    thread,
    time::Duration,
};

use mio::Waker;

use crate::{
    config::{FileKind, Secret},
    redlock::util::NodeId,
};

/// The new passwords of an event loop's nodes.
pub(super) type Rotations = Receiver<(NodeId, Secret)>;

/// Starts one thread for each distinct file, so that a blocked read delays no other node. The threads
/// wake `waker` after each change, and end once it is dropped.
pub(super) fn watch(
    files: impl Iterator<Item = (NodeId, PathBuf)>,
    waker: &Arc<Waker>,
) -> io::Result<Rotations> {
    let mut users = BTreeMap::<_, Vec<_>>::new();
    files.for_each(|(node, file)| users.entry(file).or_default().push(node));
    let (sender, rotations) = channel();
    for (file, nodes) in users {
        let sender = sender.clone();
        let waker = Arc::downgrade(waker);
        let thread = thread::Builder::new().name("quorlock-rotate".into());
        thread.spawn(move || poll(&file, &nodes, &sender, &waker))?;
    }
    Ok(rotations)
}

fn poll(file: &Path, nodes: &[NodeId], sender: &Sender<(NodeId, Secret)>, waker: &Weak<Waker>) {
    let mut reported = None;
    while waker.strong_count() > 0 {
        thread::sleep(INTERVAL);
        // A read from a pipe would take the password away from a connection attempt.
        let password = file.is_file().then(|| FileKind::Password.read(file).ok()).flatten();
        if let Some(password) = password.map(Secret::new).filter(|it| Some(it) != reported.as_ref())
        {
            // These fail only if the event loop no longer exists.
            nodes.iter().for_each(|node| drop(sender.send((*node, password.clone()))));
            let _ = waker.upgrade().map(|waker| waker.wake());
            reported = Some(password);
        }
    }
}

/// The interval between reads. Unlike file events, reads work for every way to mount or replace a file.
const INTERVAL: Duration = Duration::from_secs(1);
