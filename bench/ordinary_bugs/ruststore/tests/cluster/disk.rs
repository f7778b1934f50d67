//! A simulated disk with a page cache, torn writes, and crashes between operations.

use ruststore::{disk::Disk, rng::Rng};
use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

#[derive(Clone, Default)]
struct File {
    bytes: Vec<u8>,
    synced: usize,
}

#[derive(Default)]
struct State {
    files: BTreeMap<String, File>,
    /// How many more operations take effect before the process dies.
    fuse: Option<u64>,
    blown: bool,
}

#[derive(Clone, Default)]
pub struct SimDisk(Rc<RefCell<State>>);

impl SimDisk {
    pub fn set_fuse(&self, fuse: Option<u64>) {
        let mut state = self.0.borrow_mut();
        (state.fuse, state.blown) = (fuse, false);
    }

    pub fn blown(&self) -> bool {
        self.0.borrow().blown
    }

    /// Of what was not synced, a prefix survives, perhaps with a zeroed stretch.
    pub fn lose_power(&self, rng: &mut Rng) {
        for File { bytes, synced } in self.0.borrow_mut().files.values_mut() {
            let mut point =
                |from: usize, to: usize| from + rng.below((to - from) as u64 + 1) as usize;
            let end = point(*synced, bytes.len());
            bytes.truncate(end);
            let hole = point(*synced, end);
            bytes[hole..point(hole, end)].fill(0);
            *synced = end;
        }
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<String, File>)) {
        let mut state = self.0.borrow_mut();
        state.blown |= state.fuse == Some(0);
        if !state.blown {
            state.fuse = state.fuse.map(|fuse| fuse - 1);
            change(&mut state.files);
        }
    }

    fn change_file(&self, name: &str, change: impl FnOnce(&mut File)) {
        self.change(|files| change(files.entry(name.into()).or_default()));
    }
}

impl Disk for SimDisk {
    fn read(&mut self, name: &str) -> Option<Vec<u8>> {
        self.0
            .borrow()
            .files
            .get(name)
            .map(|file| file.bytes.clone())
    }

    fn append(&mut self, name: &str, bytes: &[u8]) {
        self.change_file(name, |file| file.bytes.extend(bytes));
    }

    fn truncate(&mut self, name: &str, length: usize) {
        self.change_file(name, |file| {
            file.bytes.truncate(length);
            file.synced = file.synced.min(length);
        });
    }

    fn sync(&mut self, name: &str) {
        self.change_file(name, |file| file.synced = file.bytes.len());
    }

    fn rename(&mut self, from: &str, to: &str) {
        self.change(|files| {
            let file = files.remove(from).expect("no such file");
            files.insert(to.into(), file);
        });
    }

    fn sync_directory(&mut self) {}
}
