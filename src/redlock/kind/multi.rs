//! The multi-resource lock.
//!
//! Each resource has its own key and fencing counter, in the format of an exclusive lock, so it
//! excludes locks on the single resources. A node grants or extends all of the keys or none. Any
//! quorum of grants admits the holder.

use super::{LockKind, Profile, Script, exclusive};
use crate::redlock::util::names;

pub(super) const PROFILE: Profile = Profile {
    acquire: Some(Script::Acquire),
    extend: Script::ExtendAll,
    release: Script::ReleaseAll,
    has_many_keys: true,
    ..exclusive::PROFILE
};

impl LockKind {
    /// Returns `name`, an encoded list of resource names, with `resource` removed.
    ///
    /// Returns `None` if `resource` is not in the list or is its only entry.
    pub fn remove_resource(self, name: &[u8], resource: &[u8]) -> Option<Vec<u8>> {
        let index = self.split(name).position(|other| other == resource)?;
        (self.split(name).count() > 1).then(|| self.remove_at(name, index))
    }

    /// Returns `name`, an encoded list of resource names, with the entry at `index` removed. If
    /// this lock kind has a single key, `name` is returned unchanged.
    pub fn remove_at(self, name: &[u8], index: usize) -> Vec<u8> {
        if !self.has_many_keys() {
            return name.into();
        }
        let mut remaining = Vec::new();
        let others = names::each(name).enumerate().filter(|(at, _)| *at != index);
        others.for_each(|(_, name)| names::push(&mut remaining, &[name]));
        remaining
    }
}
