//! Failures of real processes, one at a time: killed and stopped processes, damaged logs, expired certificates, a stolen CA key. Acknowledged writes
//! survive, and returning nodes catch up.

mod at_most_once;
mod ca_rotation;
mod disaster_recovery;
mod expired_certificates;
mod faults;
mod follow;
mod forwarding;
mod interruptions;
mod older_state;
mod queues;
mod recovery;
mod released_data;
mod restored_copy;
mod s3_backups;
mod server_copies;
mod stores;
mod volumes;
mod watch;
