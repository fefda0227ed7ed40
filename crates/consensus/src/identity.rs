//! The file `identity`: the group and member that a data directory belongs to.

use std::{fs, io, path::Path};

use serde::{Deserialize, Serialize};

use crate::{
    errors::OpenError,
    frame::{self, Schema},
    group::GroupId,
    settings::MemberIdentity,
};

const NAME: &str = "identity";

/// Append variants only; their fields never change.
#[derive(Serialize, Deserialize)]
enum Stored {
    V1 { group: GroupId, node_id: u64 },
}

/// Writes the identity of an unused directory, or checks the existing one.
pub(crate) fn claim_directory(directory: &Path, identity: MemberIdentity) -> Result<(), OpenError> {
    let failed = |source| OpenError::Log { dir: directory.to_owned(), source };
    match read_identity(directory).map_err(failed)? {
        None => write_identity(directory, identity).map_err(failed),
        Some(found) if found == identity => Ok(()),
        Some(found) => Err(OpenError::Identity { dir: directory.to_owned(), found: name(found), expected: name(identity) }),
    }
}

/// `None` for an unused directory.
pub(crate) fn read_identity(directory: &Path) -> io::Result<Option<MemberIdentity>> {
    let bytes = match fs::read(directory.join(NAME)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    let Stored::V1 { group, node_id } =
        frame::decode(Schema::Identity, &bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(Some(MemberIdentity { group, node_id }))
}

/// Replaces the identity.
pub(crate) fn write_identity(directory: &Path, identity: MemberIdentity) -> io::Result<()> {
    let stored = Stored::V1 { group: identity.group, node_id: identity.node_id };
    let bytes = frame::encode(Schema::Identity, &stored).map_err(io::Error::other)?;
    atomic_file::write(&directory.join(NAME), &bytes)
}

fn name(identity: MemberIdentity) -> String {
    format!("{} of group {}", identity.node_id, identity.group)
}
