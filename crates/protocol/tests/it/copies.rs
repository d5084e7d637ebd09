//! What brokers and copying programs share about copies.

use ottla_protocol::copies::*;
use ottla_protocol::generated::records::metadata::StoredProblem;

#[test]
fn every_kind_survives_the_wire_and_long_texts_are_cut() {
    for (kind, ..) in KINDS {
        let problem = Problem::new("t", kind, &"€".repeat(200), 7).of_group("g");
        assert_eq!(problem.detail.len(), 399);
        assert_eq!(Problem::from(&StoredProblem::from(&problem)), problem);
    }
    let unknown = StoredProblem { kind: "of a later release".into(), ..StoredProblem::default() };
    assert_eq!(Problem::from(&unknown).kind, ProblemKind::Other);
}
