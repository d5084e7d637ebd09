//! The accepted spellings of API names and error codes.

use ottla_protocol::generated::{ApiKey, ErrorCode};

#[test]
fn every_name_finds_its_own_value() {
    for api in ApiKey::ALL {
        assert_eq!(ApiKey::from_name(api.name()), Some(*api));
    }
    for code in ErrorCode::ALL {
        assert_eq!(ErrorCode::from_name(code.name()), Some(*code));
        assert_eq!(ErrorCode::from_name(&format!("{code:?}")), Some(*code));
    }
}

#[test]
fn usual_spellings_are_taken_and_parts_of_names_are_not() {
    for name in ["offset-commit", "OFFSET_COMMIT", "offsetCommit", "OffsetCommitRequest", "8"] {
        assert_eq!(ApiKey::from_name(name), Some(ApiKey::OffsetCommit), "{name}");
    }
    for name in ["not-leader-or-follower", "NotLeaderOrFollowerException", "NotLeaderForPartitionError", "6"]
    {
        assert_eq!(ErrorCode::from_name(name), Some(ErrorCode::NotLeaderOrFollower), "{name}");
    }
    for name in ["", "offset", "fetches", "request", "error", "-7", "NOT_LEADER"] {
        assert_eq!((ApiKey::from_name(name), ErrorCode::from_name(name)), (None, None), "{name}");
    }
}
