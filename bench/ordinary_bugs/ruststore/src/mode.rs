//! The values of `--mode`. The README describes each one.

macro_rules! modes {
    ($($variant:ident = $name:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq)]
        pub enum Mode { $($variant),* }

        pub const MODES: &[(&str, Mode)] = &[$(($name, Mode::$variant)),*];
    };
}

modes! {
    Plain = "plain",
    ForgottenPromise = "d01-forgotten-promise",
    OwnValueWins = "d02-own-value-wins",
    CommitIgnoresBallot = "d03-commit-ignores-ballot",
    ReplyBySlot = "d04-reply-by-slot",
    UnconfirmedRead = "d05-unconfirmed-read",
    ReadBeforeRecovery = "d06-read-before-recovery",
    LeaderlessRead = "d07-leaderless-read",
    SyncOnTimer = "d08-sync-on-timer",
    TornTailKept = "d09-torn-tail-kept",
    UnsyncedSnapshot = "d10-unsynced-snapshot",
    CompactionDropsTail = "d11-compaction-drops-tail",
    SnapshotOmitsResults = "d12-snapshot-omits-results",
    PromiseOmitsSnapshot = "d13-promise-omits-snapshot",
    SnapshotMerged = "d14-snapshot-merged",
    RetryWithNewId = "d15-retry-with-new-id",
    TimeoutSaysFailed = "d16-timeout-says-failed",
    RequestIdsReused = "d17-request-ids-reused",
    CasCheckedEarly = "d18-cas-checked-early",
    TokenCounterLost = "d19-token-counter-lost",
    SplitTransfer = "d20-split-transfer",
    LoggedReads = "v1-logged-reads",
    FollowersRefuse = "v2-followers-refuse",
    RotatingLeader = "v3-rotating-leader",
    SparseTokens = "v4-sparse-tokens",
    SlowGroupCommit = "v5-slow-group-commit",
    ConstantSnapshots = "v6-constant-snapshots",
}

impl Mode {
    /// Accepts a name, or its first part, such as `d01`.
    fn parse(text: &str) -> Option<Mode> {
        let is_named = |name: &str| name == text || name.split('-').next() == Some(text);
        MODES
            .iter()
            .find(|mode| is_named(mode.0))
            .map(|mode| mode.1)
    }
}

/// The selected modes, with one bit for each.
#[derive(Clone, Copy)]
pub struct Modes(u32);

impl Modes {
    /// Reads names that are separated by commas.
    pub fn parse(text: &str) -> Option<Modes> {
        let mut bits = 0;
        for name in text.split(',') {
            bits |= Modes::from(Mode::parse(name)?).0;
        }
        Some(Modes(bits))
    }

    pub fn has(self, mode: Mode) -> bool {
        self.0 & Modes::from(mode).0 != 0
    }
}

impl From<Mode> for Modes {
    fn from(mode: Mode) -> Modes {
        Modes(1 << mode as u32)
    }
}
