//! The operations that build or convert a data directory in several steps.

use model::Code;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Restore,
    Recovery,
    Join,
}

impl Operation {
    pub fn name(self) -> &'static str {
        match self {
            Self::Restore => "restore",
            Self::Recovery => "recovery",
            Self::Join => "join",
        }
    }

    pub fn code(self) -> Code {
        match self {
            Self::Restore => Code::E0612,
            Self::Recovery => Code::E0613,
            Self::Join => Code::E0609,
        }
    }

    pub fn remedy(self) -> &'static str {
        match self {
            Self::Restore => "run `shoal snapshot restore` again; to abandon the restore, empty the directory",
            Self::Recovery => "run `shoal recover` again; if the other servers have returned, join with --replace in an empty directory",
            Self::Join => "start the node again with --join and the same options as before; to abandon the join, use an empty directory",
        }
    }
}
