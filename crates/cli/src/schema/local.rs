//! `--schema-file`: loads a schema and the files that it imports, for records without a schema id.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use ottla_admin::schemas::{FileSource, Import, Schema, SchemaFile, SchemaType, without_comments};
use ottla_protocol::settings::typed;

use super::file::{read, text, type_of};
use crate::failure::unreadable;

#[derive(Args, Clone, Debug, Default)]
pub struct SchemaFileArgs {
    /// Decodes values that have no schema id with this .proto, .avsc or JSON Schema file
    #[arg(long, value_name = "FILE")]
    pub schema_file: Option<PathBuf>,
    /// The Protobuf message or Avro record of the values, if the schema file defines several
    #[arg(long, value_name = "NAME", requires = "schema_file")]
    pub message: Option<String>,
    /// A directory with imported .proto files, besides the schema file's directory and its parents; can be repeated
    #[arg(long, value_name = "DIR", requires = "schema_file")]
    pub proto_path: Vec<PathBuf>,
}

/// The files that a schema imports, directly or not.
#[derive(Default)]
struct Imports {
    /// Their names and texts.
    found: Vec<(String, String)>,
    missing: Vec<String>,
}

impl SchemaFileArgs {
    /// # Errors
    /// A file is unreadable or invalid, a type is not defined, or the message is ambiguous.
    pub fn load(&self) -> Result<Option<SchemaFile>> {
        Ok(self.read()?.map(|(_, file)| file))
    }

    /// Like [`Self::load`], but returns the texts, which are known to be valid.
    pub fn source(&self) -> Result<Option<FileSource>> {
        Ok(self.read()?.map(|(source, _)| source))
    }

    fn read(&self) -> Result<Option<(FileSource, SchemaFile)>> {
        let Some(path) = self.schema_file.as_ref().map(typed::path) else { return Ok(None) };
        let text = read_text(&path)?;
        self.parse(&path, &text).map(Some).with_context(|| path.display().to_string())
    }

    fn parse(&self, path: &Path, text: &str) -> Result<(FileSource, SchemaFile)> {
        let kind = type_of(path, text)?.context(
            "cannot infer the schema type: use the extension .avsc or .proto, or add \"$schema\" to a JSON Schema",
        )?;
        let text = source(kind, text);
        let alone = Schema::parse(kind, &text, &[])?;
        let open = |text, imports, message| {
            let source = FileSource { format: kind.name().to_owned(), text, imports, message };
            source.open().map(|file| (source, file)).map_err(anyhow::Error::msg)
        };
        if kind == SchemaType::Avro {
            return match &self.message {
                Some(name) => open(serde_json::to_string(name)?, vec![(name.clone(), text)], None)
                    .context("--message needs the full name of a record, with its namespace"),
                None => open(text, Vec::new(), None),
            };
        }
        let Imports { found, missing } = self.imports(path, &alone)?;
        let imports: Vec<_> = found.iter().map(|(name, text)| Import { name, text }).collect();
        let schema = Schema::parse(kind, &text, &imports)?;
        // A missing import is harmless if it only defines options, such as validation rules.
        schema.check_references().map_err(|error| match (kind, missing.join(", ")) {
            (SchemaType::Protobuf, names) if !names.is_empty() => {
                anyhow!("{error}; cannot find {names}: use --proto-path DIR")
            }
            _ => error.into(),
        })?;
        let message = match (&self.message, &schema.root_messages()[..]) {
            (Some(name), _) | (None, [name]) => Some(name.clone()),
            (None, []) => None,
            (None, names) => {
                bail!("the file has several messages; choose one with --message: {}", names.join(", "))
            }
        };
        open(text, found, message)
    }

    fn imports(&self, path: &Path, schema: &Schema) -> Result<Imports> {
        // A Protobuf import is relative to the root of its project, and a `$ref` to its own file.
        let (kind, path) = (schema.kind(), std::path::absolute(path)?);
        let parents =
            path.ancestors().skip(1).take(if kind == SchemaType::Protobuf { usize::MAX } else { 1 });
        let roots: Vec<_> =
            self.proto_path.iter().map(typed::path).chain(parents.map(Path::to_owned)).collect();
        let (mut imports, mut pending, mut seen) =
            (Imports::default(), schema.imported_files(), HashSet::new());
        while let Some(name) = pending.pop() {
            let Some(file) = roots.iter().map(|root| root.join(&name)).find(|file| file.is_file()) else {
                if !imports.missing.contains(&name) {
                    imports.missing.push(name);
                }
                continue;
            };
            if !seen.insert(file.canonicalize()?) {
                continue;
            }
            let text = source(kind, &read_text(&file)?);
            let imported = Schema::parse(kind, &text, &[]).with_context(|| file.display().to_string())?;
            let base = name.rfind('/').filter(|_| kind == SchemaType::Json).map_or("", |end| &name[..=end]);
            pending.extend(imported.imported_files().iter().map(|next| format!("{base}{next}")));
            imports.found.push((name, text));
        }
        Ok(imports)
    }
}

fn read_text(path: &Path) -> Result<String> {
    let name = || path.display().to_string();
    text(&read(path).with_context(|| unreadable(name()))?).with_context(name)
}

fn source(kind: SchemaType, text: &str) -> String {
    if kind == SchemaType::Protobuf { text.to_owned() } else { without_comments(text).trim_end().to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Decodes `body` with the first of the files, which are saved as on Windows. Returns JSON or the error.
    fn decode(files: &[(&str, &str)], message: Option<&str>, body: &[u8]) -> String {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = directory.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, format!("\u{feff}// A comment.\r\n{}\r\n", text.replace('\'', "\"")))
                .unwrap();
        }
        let args = SchemaFileArgs {
            schema_file: Some(directory.path().join(files[0].0)),
            message: message.map(str::to_owned),
            proto_path: vec![directory.path().join("vendor")],
        };
        match args.load() {
            Ok(file) => file.unwrap().reader().read(body).unwrap().to_json(),
            Err(error) => format!("{error:#}"),
        }
    }

    #[test]
    fn imports_are_found_in_parent_directories_and_the_proto_path() {
        let files = [
            (
                "shop/order.proto",
                "import 'shop/item.proto'; import 'rules.proto'; message Order { optional Item item = 1; }",
            ),
            ("shop/item.proto", "import 'price.proto'; message Item { optional Price price = 1; }"),
            ("vendor/price.proto", "message Price { optional int32 cents = 1; }"),
        ];
        assert_eq!(decode(&files, None, &[10, 4, 10, 2, 8, 7]), r#"{"item":{"price":{"cents":7}}}"#);
        let error = decode(&files[..2], None, &[]);
        assert!(error.contains("type Price") && error.contains("price.proto: use --proto-path"), "{error}");
    }

    #[test]
    fn an_ambiguous_message_must_be_chosen() {
        let nested = [("a.proto", "message A {} message B { repeated A a = 1; optional B next = 2; }")];
        assert_eq!(decode(&nested, None, &[]), r#"{"a":[]}"#);
        let separate = [("a.proto", "package p; message A {} message B { repeated bool b = 1; }")];
        assert!(decode(&separate, None, &[]).ends_with("--message: p.A, p.B"));
        assert_eq!(decode(&separate, Some("B"), &[]), r#"{"b":[]}"#);
        let avro =
            [("a.avsc", "['int',{'type':'record','name':'p.B','fields':[{'name':'n','type':'int'}]}]")];
        assert_eq!(decode(&avro, Some("p.B"), &[2]), r#"{"n":1}"#);
    }

    #[test]
    fn json_references_are_relative_to_their_file() {
        let files = [
            ("a.json", "{'properties':{'at':{'$ref':'types/b.json#/definitions/at'}}}"),
            ("types/b.json", "{'definitions':{'at':{'$ref':'c.json'}}}"),
            ("types/c.json", "{'type':'string','format':'date-time'}"),
        ];
        let body = br#"{"at":"2026-01-01T01:00:00+01:00"}"#;
        assert_eq!(decode(&files, None, body), r#"{"at":"2026-01-01T00:00:00Z"}"#);
        assert!(decode(&files[..2], None, body).contains("\"c.json\" leads to nothing"));
    }
}
