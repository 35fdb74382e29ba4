//! The file or pipe that receives the `--report`.
//!
//! Only a regular file is ever replaced. Symbolic links are followed.

use std::{
    fs::{self, File, Metadata, Permissions},
    io::{self, ErrorKind, Write, stderr, stdout},
    os::{
        fd::AsFd,
        unix::{
            ffi::OsStrExt,
            fs::{FileTypeExt, MetadataExt, PermissionsExt},
        },
    },
    path::{Path, PathBuf},
    sync::mpsc::channel,
    thread,
    time::Duration,
};

use tempfile::{Builder, NamedTempFile};

use crate::cli::{
    escape::{printable_path, truncated},
    exit::Failure,
    system::{signals, terminal},
};

#[derive(Debug)]
pub(crate) enum Destination {
    /// The resolved path of a regular file, which need not exist. It is replaced atomically, so
    /// readers never see a partial report, unless it can only be overwritten.
    File(PathBuf),
    /// A pipe, or quorlock's own stdout or stderr.
    Stream(File),
}

impl Destination {
    /// Checks that `path` can receive a report, so that a bad path fails before the lock is taken.
    pub(super) fn open(path: &Path) -> Result<Self, Failure> {
        Self::resolve(path).map_err(|error| {
            let path = printable_path(path);
            Failure::usage(format_args!("--report {}: {error}", truncated(&path)))
        })
    }

    /// Writes `text`. The lock must have been released, because a signal can now end the process.
    pub(super) fn write(self, text: &str) -> io::Result<()> {
        match self {
            Self::File(path) => write_file(&path, text),
            Self::Stream(stream) if terminal::would_stop_on_write(&stream) => {
                Err(io::Error::other("the terminal accepts no output from background jobs"))
            }
            Self::Stream(mut stream) => {
                // The write blocks for as long as the pipe is full.
                signals::restore_termination();
                stream.write_all(text.as_bytes())
            }
        }
    }

    fn resolve(path: &Path) -> io::Result<Self> {
        let path = match fs::metadata(path) {
            Ok(file) => match own_output(&file) {
                // A socket or another user's pipe cannot be opened by its path.
                Some(output) if !file.is_file() => return Ok(Self::Stream(output)),
                None if file.file_type().is_fifo() => return open_pipe(path).map(Self::Stream),
                None if file.is_file() => fs::canonicalize(path)?,
                // `--report log >log` would lose the command's output, and a device may be a disk.
                _ => return Err(io::Error::other(UNSUITABLE)),
            },
            Err(error) if error.kind() == ErrorKind::NotFound => resolve_missing(path)
                .ok_or_else(|| io::Error::other("the directory does not exist"))?,
            Err(error) => return Err(error),
        };
        match create_draft(&path).and_then(NamedTempFile::close) {
            Err(error) if is_pinned(&error) && File::options().write(true).open(&path).is_ok() => {
                Ok(Self::File(path))
            }
            // A full disk is not an error yet, because the command may free some space.
            Err(error) if error.kind() != ErrorKind::StorageFull => Err(error),
            _ => Ok(Self::File(path)),
        }
    }
}

/// Returns stdout or stderr if it refers to `file`.
fn own_output(file: &Metadata) -> Option<File> {
    let is_same = |other: Metadata| is_same_file(&other, file);
    let outputs = [stdout().as_fd().try_clone_to_owned(), stderr().as_fd().try_clone_to_owned()];
    outputs.into_iter().flatten().map(File::from).find(|it| it.metadata().is_ok_and(is_same))
}

/// Opens a pipe for writing, and waits up to [`READER_TIMEOUT`] for its reader.
fn open_pipe(path: &Path) -> io::Result<File> {
    let path = path.to_owned();
    let (sender, opened) = channel();
    thread::Builder::new().spawn(move || sender.send(File::options().write(true).open(path)))?;
    opened
        .recv_timeout(READER_TIMEOUT)
        .map_err(|_| io::Error::other("the pipe has no reader; start the reader first"))?
}

/// Returns the file that opening `path` would create, or `None` if its directory does not exist.
fn resolve_missing(path: &Path) -> Option<PathBuf> {
    let mut path = Path::new(".").join(path);
    for _ in 0..=LINKS_MAX {
        // `file_name` would ignore these endings, which name a directory.
        if [&b"/"[..], b"/."].iter().any(|end| path.as_os_str().as_bytes().ends_with(end)) {
            return None;
        }
        let directory = fs::canonicalize(path.parent()?).ok()?;
        let file = directory.join(path.file_name()?);
        match fs::read_link(&file) {
            Ok(target) => path = directory.join(target),
            Err(_) => return Some(file),
        }
    }
    None
}

/// Creates a new file in the directory of `path`, from which a rename is atomic.
fn create_draft(path: &Path) -> io::Result<NamedTempFile> {
    let directory = path.parent().unwrap_or(path);
    let name = path.file_stem().unwrap_or_default();
    // `tempfile_in` would make the report private to its owner.
    Builder::new().prefix(name).suffix(".draft").make_in(directory, |draft| File::create_new(draft))
}

/// Creates or replaces the regular file `path`, or overwrites it if it cannot be replaced.
fn write_file(path: &Path, text: &str) -> io::Result<()> {
    let old = fs::symlink_metadata(path).ok();
    if old.as_ref().is_some_and(|file| !file.is_file()) {
        return Err(io::Error::other("something other than a regular file has taken its place"));
    }
    match (replace(path, old.as_ref(), text), old) {
        (Err(error), Some(old)) if is_pinned(&error) => overwrite(path, &old, text),
        (result, _) => result,
    }
}

/// Returns `true` if `error` means that a file is a mount point, or its directory is not writable.
fn is_pinned(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::ResourceBusy | ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem
    )
}

/// Overwrites `path` if it is still the file `old`, and not a link that has taken its place.
fn overwrite(path: &Path, old: &Metadata, text: &str) -> io::Result<()> {
    let mut file = File::options().write(true).open(path)?;
    if !is_same_file(&file.metadata()?, old) {
        return Err(io::Error::other("another file has taken its place"));
    }
    file.set_len(0)?;
    file.write_all(text.as_bytes())
}

fn is_same_file(a: &Metadata, b: &Metadata) -> bool {
    a.dev() == b.dev() && a.ino() == b.ino()
}

/// Atomically creates `path`, or replaces the file `old` there.
fn replace(path: &Path, old: Option<&Metadata>, text: &str) -> io::Result<()> {
    let draft = create_draft(path)?;
    if let Some(old) = old {
        // The new file has another owner, so it takes no set-ID bit. Some file systems have no modes.
        let _ = draft.as_file().set_permissions(Permissions::from_mode(old.mode() & 0o777));
    }
    draft.as_file().write_all(text.as_bytes())?;
    draft.persist(path)?;
    Ok(())
}

const UNSUITABLE: &str = "the report must be a regular file other than stdout or stderr, or a pipe";

/// The time for a reader that was started together with quorlock to open a named pipe.
const READER_TIMEOUT: Duration = Duration::from_secs(3);

/// The longest chain of symbolic links that Linux follows.
const LINKS_MAX: usize = 40;
