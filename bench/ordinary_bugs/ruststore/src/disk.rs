//! The file operations that storage needs, and their real implementation.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// A directory of files. An operation that fails stops the process.
pub trait Disk {
    fn read(&mut self, name: &str) -> Option<Vec<u8>>;
    /// Creates the file if it is missing.
    fn append(&mut self, name: &str, bytes: &[u8]);
    /// Creates the file if it is missing.
    fn truncate(&mut self, name: &str, length: usize);
    fn sync(&mut self, name: &str);
    /// Makes the new name durable, but not the contents.
    fn rename(&mut self, from: &str, to: &str);
    fn sync_directory(&mut self);
}

pub struct Directory {
    path: PathBuf,
    open: BTreeMap<String, File>,
}

impl Directory {
    pub fn open(path: &Path) -> io::Result<Directory> {
        fs::create_dir_all(path)?;
        let path = path.canonicalize()?;
        // The directory may be new. Its ancestors need not all be ours to open.
        for ancestor in path.ancestors().skip(1) {
            let _ = File::open(ancestor).and_then(|directory| directory.sync_all());
        }
        Ok(Directory {
            path,
            open: BTreeMap::new(),
        })
    }

    fn file(&mut self, name: &str) -> &mut File {
        self.open.entry(name.into()).or_insert_with(|| {
            let file = File::options()
                .create(true)
                .append(true)
                .open(self.path.join(name));
            file.expect("open failed")
        })
    }
}

impl Disk for Directory {
    fn read(&mut self, name: &str) -> Option<Vec<u8>> {
        match fs::read(self.path.join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            result => Some(result.expect("read failed")),
        }
    }

    fn append(&mut self, name: &str, bytes: &[u8]) {
        self.file(name).write_all(bytes).expect("write failed");
    }

    fn truncate(&mut self, name: &str, length: usize) {
        self.file(name)
            .set_len(length as u64)
            .expect("truncate failed");
    }

    fn sync(&mut self, name: &str) {
        self.file(name).sync_data().expect("fsync failed");
    }

    fn rename(&mut self, from: &str, to: &str) {
        self.open.remove(from);
        self.open.remove(to);
        fs::rename(self.path.join(from), self.path.join(to)).expect("rename failed");
        self.sync_directory();
    }

    fn sync_directory(&mut self) {
        File::open(&self.path)
            .and_then(|directory| directory.sync_all())
            .expect("fsync failed");
    }
}
