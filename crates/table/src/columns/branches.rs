//! The branches of an Avro union that can hold equal values, such as `int` and `long`. A value is stored in the
//! first of them that holds it exactly, so its cell does not depend on the branch that its producer chose.

use std::sync::Arc;

use ottla_schema::typed;

use super::shape::Shape;
use super::{Primitive, StructPlan, sql_name};

/// A branch that takes precedence over another.
pub(crate) struct Preferred {
    pub index: usize,
    pub kind: Primitive,
    /// Such as `total.int to total.long`.
    pub description: Arc<str>,
}

/// For each branch, those that take precedence, in their order. `prefix` is that of the names of their columns.
pub(super) fn preferred(prefix: &str, branches: &[typed::Field], plan: &StructPlan) -> Vec<Vec<Preferred>> {
    let stored = plan.columns.iter().flatten().map(|(index, _)| *index);
    let mut ranked = Vec::from_iter(stored.filter_map(|index| Some((rank(&branches[index])?, index))));
    ranked.sort_unstable_by_key(|((_, rank), index)| (*rank, *index));
    let name = |index: usize| format!("{prefix}{}", sql_name(&branches[index].name));
    let of_branch = |own: usize| {
        let Shape::Primitive(own_kind) = Shape::of(&branches[own].kind) else { return Vec::new() };
        let related = ranked
            .iter()
            .take_while(|(_, index)| *index != own)
            .filter(|((kind, _), _)| *kind == own_kind || (is_number(*kind) && is_number(own_kind)));
        let preferred = related.map(|&((kind, _), index)| Preferred {
            index,
            kind,
            description: format!("{} to {}", name(own), name(index)).into(),
        });
        preferred.collect()
    };
    (0..branches.len()).map(of_branch).collect()
}

/// `None` for a branch that takes no values from others. An enum or a fixed type has a meaning of its own.
fn rank(branch: &typed::Field) -> Option<(Primitive, u32)> {
    let Shape::Primitive(kind) = Shape::of(&branch.kind) else { return None };
    let rank = match kind {
        Primitive::Long | Primitive::Date | Primitive::Timestamp | Primitive::Timestamptz => 0,
        Primitive::String if branch.kind == typed::Type::String => 0,
        Primitive::Binary if branch.name == "bytes" => 0,
        Primitive::Int => 1,
        Primitive::Decimal { scale, .. } => 100 - scale,
        Primitive::Double => 101,
        Primitive::Float => 102,
        _ => return None,
    };
    Some((kind, rank))
}

fn is_number(kind: Primitive) -> bool {
    matches!(kind.widest(), Primitive::Long | Primitive::Double | Primitive::Decimal { .. })
}
