//! An order store with one file per order. The first line holds the highest fencing token seen.

use std::{
    fs::{self, File},
    io::Write,
    path::PathBuf,
};

use quorlock::FencingToken;

use super::Orders;
use crate::Result;

/// A directory of orders. It must be on a local file system, or on a shared one with working file
/// locks.
pub struct Files(pub PathBuf);

impl Orders for Files {
    fn read(&mut self, id: &str, fence: FencingToken) -> Result<Option<String>> {
        self.change(id, fence, None)
    }

    fn write(&mut self, id: &str, fence: FencingToken, state: &str) -> Result<bool> {
        Ok(self.change(id, fence, Some(state))?.is_some())
    }
}

impl Files {
    fn change(&self, id: &str, fence: FencingToken, to: Option<&str>) -> Result<Option<String>> {
        // The file lock makes the check and the update atomic, even if this process is paused
        // between them.
        let alone = File::create(self.0.with_extension("lock"))?;
        alone.lock()?;
        let path = self.0.join(id);
        let order = fs::read_to_string(&path)?;
        let (highest, state) = order.split_once('\n').ok_or("no token")?;
        if fence.get() < highest.parse()? {
            return Ok(None);
        }
        let state = to.unwrap_or(state);
        // Write a new file and rename it, so that a crash leaves either the old or the new
        // contents.
        let next = self.0.with_extension("next");
        let mut file = File::create(&next)?;
        write!(file, "{fence}\n{state}")?;
        file.sync_all()?;
        fs::rename(next, path)?;
        File::open(&self.0)?.sync_all()?;
        Ok(Some(state.into()))
    }
}
