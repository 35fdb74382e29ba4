//! A model of `lua/parts/lost.lua`. The model keeps marks beside the values instead of in them.

use super::{command::KeyAndToken, server::Server};

impl Server {
    /// Marks `holder` as a lost guard, which removes its stamp. Returns `false` if it had the mark.
    pub(super) fn mark_lost(&mut self, holder: &KeyAndToken) -> bool {
        let is_new = self.lost.insert(holder.clone());
        if is_new {
            self.remove_stamp(holder);
        }
        is_new
    }
}
