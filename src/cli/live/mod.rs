//! Commands that start a system to test or measure it. `run`, `campaign` and `simulate` have their own modules.

pub(super) mod bench;
pub(super) mod cluster;
pub(super) mod crash_test;
pub(super) mod demo;
pub(super) mod doctor;
pub(super) mod maelstrom;
pub(super) mod quorum;
pub(super) mod rediscover;
