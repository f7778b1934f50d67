//! The write-ahead log and the snapshot file.

use crate::codec::{frame, unframe};
use crate::command::{Ballot, Entry, Slot};
use crate::disk::Disk;
use crate::machine::Machine;
use crate::mode::{Mode, Modes};

const WAL: &str = "wal";
const SNAPSHOT: &str = "snapshot";

wire_enum! {
    Record {
        0 Boot { boot: u64 },
        1 Promise { ballot: Ballot },
        2 Entry { slot: Slot, entry: Entry },
        /// Only a hint that speeds up recovery, so it never forces a sync.
        3 Commit { slot: Slot },
    }
}

pub struct Storage {
    disk: Box<dyn Disk>,
    mode: Modes,
    buffer: Vec<u8>,
    needs_sync: bool,
}

impl Storage {
    /// Returns the snapshot and the records of the log, up to any torn tail.
    pub fn open(mut disk: Box<dyn Disk>, mode: Modes) -> (Storage, Machine, Vec<Record>) {
        let snapshot = match disk.read(SNAPSHOT).map(|bytes| unframe(&mut &bytes[..])) {
            Some(Some(snapshot)) => snapshot,
            Some(None) if !mode.has(Mode::UnsyncedSnapshot) => panic!("the snapshot is corrupt"),
            _ => Machine::default(),
        };
        let bytes = disk.read(WAL).unwrap_or_default();
        let mut rest = &bytes[..];
        let records = std::iter::from_fn(|| unframe(&mut rest)).collect();
        let torn = if mode.has(Mode::TornTailKept) {
            0
        } else {
            rest.len()
        };
        disk.truncate(WAL, bytes.len() - torn);
        // The previous process may have died before it synced what was just read.
        disk.sync(WAL);
        disk.sync_directory();
        (
            Storage {
                disk,
                mode,
                buffer: Vec::new(),
                needs_sync: false,
            },
            snapshot,
            records,
        )
    }

    pub fn append(&mut self, record: Record) {
        self.needs_sync |= !matches!(record, Record::Commit { .. });
        self.buffer.extend(frame(&record));
    }

    /// Hands the appended records to the operating system.
    pub fn write(&mut self) {
        if !self.buffer.is_empty() {
            self.disk.append(WAL, &std::mem::take(&mut self.buffer));
        }
    }

    /// Makes the written records durable.
    pub fn sync(&mut self) {
        if std::mem::take(&mut self.needs_sync) {
            self.disk.sync(WAL);
        }
    }

    /// Stores a snapshot, then replaces the log with the records that outlive it.
    pub fn compact(&mut self, snapshot: &Machine, records: &[Record]) {
        self.replace(
            SNAPSHOT,
            &frame(snapshot),
            !self.mode.has(Mode::UnsyncedSnapshot),
        );
        self.replace(
            WAL,
            &records.iter().flat_map(frame).collect::<Vec<u8>>(),
            true,
        );
        self.buffer.clear();
        self.needs_sync = false;
    }

    fn replace(&mut self, name: &str, bytes: &[u8], sync: bool) {
        let temporary = format!("{name}.tmp");
        self.disk.truncate(&temporary, 0);
        self.disk.append(&temporary, bytes);
        if sync {
            self.disk.sync(&temporary);
        }
        self.disk.rename(&temporary, name);
    }
}
