
use std::{cell::RefCell, sync::Arc};

use crate::{
    config::Config,
    driver::{Driver, clock},
};

pub(super) struct Shared {
    pub(super) config: Config,
    pub(super) names: Arc<[Box<str>]>,
    pub(super) driver: RefCell<Driver>,
    /// Pool of buffers for the guards' resource names, so that acquiring a lock does not allocate.
    pub(super) buffers: RefCell<Vec<Vec<u8>>>,
}

impl Drop for Shared {
    fn drop(&mut self) {
        let driver = self.driver.get_mut();
        if driver.is_foreign() {
            return driver.keep_quiet();
        }
        let deadline = clock::now().after(self.config.linger);
        driver.expedite_releases(clock::now(), deadline);
        while driver.engine().is_owed() && clock::now() < deadline {
            driver.turn(Some(deadline));
        }
    }
}
