//! The types of a schema as a graph, which may have cycles, and its expansion to the finite tree of [`Type`].

use std::sync::Arc;

use super::{Field, RecordType, Type, Value, logical};

/// Deeper types become [`Type::Json`].
const DEPTH_MAX: usize = 32;
/// Once a tree has this many nodes, further nested types become [`Type::Json`]. A short schema that uses each
/// of its types twice would otherwise expand exponentially.
const SIZE_MAX: usize = 10_000;

/// The index of a [`Node`].
pub(crate) type Id = usize;

#[derive(Debug)]
pub(crate) struct Node {
    /// How a value is stored.
    pub(crate) shape: Shape,
    /// What the stored value means, if that is another type.
    pub(crate) logical: Option<Type>,
}

/// The type of a field is that of its node; [`Field::kind`] is set by the expansion.
#[derive(Debug)]
pub(crate) enum Shape {
    Scalar(Type),
    List(Id),
    Map(Id),
    Record(String, Vec<(Field, Id)>),
    Union(Vec<(Field, Id)>),
}

impl From<Shape> for Node {
    fn from(shape: Shape) -> Self {
        Self { shape, logical: None }
    }
}

#[derive(Debug)]
pub(crate) struct Graph {
    pub(crate) nodes: Vec<Node>,
    pub(crate) root: Id,
    /// The expansion of each node's shape.
    trees: Vec<Option<Tree>>,
}

#[derive(Clone, Debug)]
struct Tree {
    kind: Type,
    size: usize,
    height: usize,
}

impl Tree {
    fn leaf(kind: Type) -> Self {
        Self { kind, size: 1, height: 0 }
    }
}

impl Graph {
    pub(crate) fn new(nodes: Vec<Node>, root: Id) -> Self {
        let mut trees = vec![None; nodes.len()];
        // Values are also decoded below the point where the root's tree is cut off.
        for id in std::iter::once(root).chain(0..nodes.len()) {
            expand(&nodes, &mut trees, id, 0);
        }
        Self { nodes, root, trees }
    }

    pub(super) fn root_type(&self) -> &Type {
        self.nodes[self.root].logical.as_ref().unwrap_or_else(|| self.stored(self.root))
    }

    /// The type of a node whose shape is a record.
    pub(crate) fn record(&self, id: Id) -> &RecordType {
        let Type::Record(record) = self.stored(id) else { unreachable!("the node is a record") };
        record
    }

    /// Converts a stored value to the node's logical type, if it has one and the value fits it.
    #[inline]
    pub(crate) fn interpret<'a>(&self, id: Id, value: Value<'a>) -> Value<'a> {
        match &self.nodes[id].logical {
            Some(kind) => logical::convert(&value, self.stored(id), kind).unwrap_or(value),
            None => value,
        }
    }

    /// An estimate of its memory in bytes.
    pub(super) fn bytes(&self) -> usize {
        let bytes = |node: &Node| match &node.shape {
            Shape::Record(_, fields) | Shape::Union(fields) => {
                fields.iter().map(|(field, _)| 3 * (size_of::<Field>() + field.name.len())).sum()
            }
            Shape::Scalar(_) | Shape::List(_) | Shape::Map(_) => 0,
        };
        self.nodes.iter().map(|node| size_of::<(Node, Tree)>() + bytes(node)).sum()
    }

    fn stored(&self, id: Id) -> &Type {
        &self.trees[id].as_ref().expect("all nodes are expanded").kind
    }
}

fn expand(nodes: &[Node], trees: &mut [Option<Tree>], id: Id, depth: usize) -> Tree {
    if let Some(tree) = &trees[id] {
        return tree.clone();
    }
    if depth >= DEPTH_MAX && !matches!(nodes[id].shape, Shape::Scalar(_)) {
        return Tree::leaf(Type::Json);
    }
    // A type that contains itself finds this.
    trees[id] = Some(Tree::leaf(Type::Json));
    let (mut size, mut height) = (1, 0);
    let mut child = |id: Id| {
        let mut tree =
            nodes[id].logical.clone().map_or_else(|| expand(nodes, trees, id, depth + 1), Tree::leaf);
        if tree.height > 0 && (size + tree.size > SIZE_MAX || depth + tree.height >= DEPTH_MAX) {
            tree = Tree::leaf(Type::Json);
        }
        (size, height) = (size + tree.size, height.max(tree.height + 1));
        tree.kind
    };
    let typed = |(field, id): &(Field, Id)| Field { kind: child(*id), ..field.clone() };
    let kind = match &nodes[id].shape {
        Shape::Scalar(kind) => kind.clone(),
        Shape::List(items) => Type::List(child(*items).into()),
        Shape::Map(values) => Type::Map(child(*values).into()),
        Shape::Record(name, fields) => Type::Record(Arc::new(RecordType {
            name: name.clone(),
            fields: fields.iter().map(typed).collect(),
        })),
        Shape::Union(branches) => Type::Union(branches.iter().map(typed).collect()),
    };
    trees[id].insert(Tree { kind, size, height }).clone()
}
