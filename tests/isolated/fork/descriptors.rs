//! The file descriptors that a forked child closes when it drops an inherited locker.

use std::{
    error::Error,
    fs::{self, File},
    os::unix::fs::FileTypeExt,
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use quorlock::{LocalLocker, Locker, testing::Servers};

/// More descriptors than this program has open at any time.
const DESCRIPTORS_MAX: i32 = 64;

#[test]
fn dropping_an_inherited_locker_closes_only_its_own_descriptors() -> Result<(), Box<dyn Error>> {
    let servers = Servers::start(1)?;
    let urls = servers.patient_urls();
    let closed = Locker::connect(&urls)?;
    closed.clone().close(Duration::from_secs(60))?;
    let results = [
        ("closed Locker", spares_the_childs_files(closed)),
        ("Locker", spares_the_childs_files(Locker::connect(&urls)?)),
        ("LocalLocker", spares_the_childs_files(LocalLocker::connect(&urls)?)),
    ];
    assert!(results.iter().all(|(_, is_spared)| *is_spared), "{results:?}");

    let before = sockets();
    let mut local = Some(LocalLocker::connect(&urls)?);
    assert!(sockets() > before);
    let closes_its_sockets = || {
        local = None;
        sockets() == before
    };
    assert!(holds_in_child(closes_its_sockets), "the child keeps the parent's connection open");
    local
        .expect("the parent's locker")
        .lock("r")
        .ttl(Duration::from_secs(60))
        .try_acquire()?
        .release()?;
    Ok(())
}

/// Returns the number of open sockets.
fn sockets() -> usize {
    let is_socket = |descriptor: &i32| {
        let file = fs::metadata(format!("/dev/fd/{descriptor}"));
        file.is_ok_and(|file| file.file_type().is_socket())
    };
    (0..DESCRIPTORS_MAX).filter(is_socket).count()
}

fn spares_the_childs_files<T>(locker: T) -> bool {
    holds_in_child(|| {
        close_poll_descriptors();
        let open = |_| File::open("/dev/null").expect("a file");
        let files: Vec<_> = (0..DESCRIPTORS_MAX).map(open).collect();
        drop(locker);
        files.leak().iter().all(|file| file.metadata().is_ok())
    })
}

/// Makes Linux imitate macOS and the BSDs, where a child inherits no kqueue.
fn close_poll_descriptors() {
    for descriptor in 0..DESCRIPTORS_MAX {
        let target = fs::read_link(format!("/proc/self/fd/{descriptor}")).unwrap_or_default();
        if target.to_string_lossy().starts_with("anon_inode:[event") {
            // SAFETY: the descriptor belongs to an inherited locker, which must not use it again.
            unsafe { libc::close(descriptor) };
        }
    }
}

fn holds_in_child(condition: impl FnOnce() -> bool) -> bool {
    // SAFETY: the child touches nothing that another thread of the parent may have locked.
    let child = unsafe { libc::fork() };
    assert!(child >= 0, "fork failed");
    if child == 0 {
        let holds = catch_unwind(AssertUnwindSafe(condition)).unwrap_or(false);
        // SAFETY: ends the child without stopping the parent's servers.
        unsafe { libc::_exit(i32::from(!holds)) };
    }
    let mut status = -1;
    // SAFETY: waits for our own child, and writes to our own integer.
    unsafe { libc::waitpid(child, &raw mut status, 0) };
    status == 0
}
