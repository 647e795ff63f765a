//! Writes `plugins/sdk/go/orlop/wire_wasip1.go`: the types of `orlop:handler` in their canonical ABI layout, and its imports.
//!
//! The existing generators for Go need a runtime package and WASI's standard adapter, which a project could not vendor.

use anyhow::{Context, Result, bail};
use std::fmt::Write;
use std::fs;
use std::path::Path;
use wit_bindgen_core::wit_parser::{Function, Resolve, SizeAlign, Type, TypeDefKind, TypeId};

const HEADER: &str = "// Code generated from wit/handler by `cargo xtask bindings`. DO NOT EDIT.

package orlop

import \"unsafe\"
";

pub(crate) fn write(wit: &Path) -> Result<()> {
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_path(wit.join("handler"))?;
    let mut sizes = SizeAlign::default();
    sizes.fill(&resolve);
    let generator = Generator { resolve: &resolve, sizes };

    let mut text = HEADER.to_owned();
    for (name, id) in &resolve.packages[package].interfaces {
        let interface = &resolve.interfaces[*id];
        for (name, id) in &interface.types {
            text.push_str(&generator.definition(name, *id)?);
        }

        if name == "steps" {
            let module = resolve.id_of(*id).context("the interface has no name")?;
            for function in interface.functions.values() {
                text.push_str(&generator.import(&module, function)?);
            }
        }
    }

    let file = wit.join("../plugins/sdk/go/orlop/wire_wasip1.go");
    fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))
}

struct Generator<'r> {
    resolve: &'r Resolve,
    sizes: SizeAlign,
}

impl Generator<'_> {
    fn definition(&self, name: &str, id: TypeId) -> Result<String> {
        let name = format!("wire{}", pascal(name));
        let cases = |cases: Vec<&String>| {
            let lines = cases.iter().enumerate().map(|(i, case)| format!("{name}{} = {i}\n", pascal(case)));
            format!("\nconst (\n{})\n", lines.collect::<String>())
        };

        Ok(match &self.resolve.types[id].kind {
            TypeDefKind::Record(record) => {
                let mut text = format!("\ntype {name} struct {{\n");
                for field in &record.fields {
                    writeln!(text, "{} {}", camel(&field.name), self.go_type(field.ty)?)?;
                }
                text + "}\n"
            }
            TypeDefKind::Enum(all) => {
                format!("\ntype {name} uint8\n") + &cases(all.cases.iter().map(|case| &case.name).collect())
            }
            TypeDefKind::Variant(all) => {
                format!("\ntype {name} {}\n", self.union(Type::Id(id))?)
                    + &cases(all.cases.iter().map(|case| &case.name).collect())
            }
            _ => String::new(),
        })
    }

    /// Go has no unions, so the payload is an array that the SDK converts.
    fn union(&self, ty: Type) -> Result<String> {
        if self.sizes.align(&ty).align_wasm32() != 4 {
            bail!("only variants with an alignment of four bytes are supported");
        }
        Ok(format!(
            "struct {{\ntag uint8\npayload [{}]uint32\n}}",
            self.sizes.size(&ty).size_wasm32() / 4 - 1
        ))
    }

    fn go_type(&self, ty: Type) -> Result<String> {
        let id = match ty {
            Type::Id(id) => id,
            Type::Bool => return Ok("bool".to_owned()),
            Type::U16 => return Ok("uint16".to_owned()),
            Type::U32 => return Ok("uint32".to_owned()),
            Type::U64 => return Ok("uint64".to_owned()),
            Type::String => return Ok("list".to_owned()),
            other => bail!("the type {other:?} is not supported"),
        };

        let definition = &self.resolve.types[id];
        match &definition.kind {
            TypeDefKind::Type(inner) => self.go_type(*inner),
            TypeDefKind::List(_) => Ok("list".to_owned()),
            TypeDefKind::Option(inner) => Ok(format!("option[{}]", self.go_type(*inner)?)),
            _ => Ok(format!("wire{}", pascal(definition.name.as_deref().context("a type has no name")?))),
        }
    }

    /// Returns the core arguments for a Go expression.
    fn flatten(&self, value: &str, ty: Type) -> Result<Vec<String>> {
        let list = || vec![format!("{value}.at"), format!("{value}.length")];
        let id = match ty {
            Type::Id(id) => id,
            Type::Bool => return Ok(vec![format!("lowerBool({value})")]),
            Type::String => return Ok(list()),
            other => bail!("a parameter of the type {other:?} is not supported"),
        };

        let mut flat = Vec::new();
        match &self.resolve.types[id].kind {
            TypeDefKind::Type(inner) => flat = self.flatten(value, *inner)?,
            TypeDefKind::List(_) => flat = list(),
            TypeDefKind::Enum(_) => flat.push(format!("uint32({value})")),
            TypeDefKind::Option(inner) => {
                flat.push(format!("lowerBool({value}.some)"));
                flat.extend(self.flatten(&format!("{value}.value"), *inner)?);
            }
            TypeDefKind::Record(record) => {
                for field in &record.fields {
                    flat.extend(self.flatten(&format!("{value}.{}", camel(&field.name)), field.ty)?);
                }
            }
            other => bail!("a parameter of the type {other:?} is not supported"),
        }
        Ok(flat)
    }

    fn import(&self, module: &str, function: &Function) -> Result<String> {
        let mut parameters = Vec::new();
        let mut arguments = Vec::new();
        for parameter in &function.params {
            parameters.push(format!("{} {}", camel(&parameter.name), self.go_type(parameter.ty)?));
            arguments.extend(self.flatten(&camel(&parameter.name), parameter.ty)?);
        }

        let Some(Type::Id(result)) = function.result else { bail!("{} has no result", function.name) };
        let TypeDefKind::Result(cases) = &self.resolve.types[result].kind else {
            bail!("{} does not return a result", function.name)
        };
        let value = cases.ok.map_or_else(|| Ok("struct{}".to_owned()), |ok| self.go_type(ok))?;
        let words = self.sizes.size(&Type::Id(result)).size_wasm32() / 4;

        let name = pascal(&function.name);
        let core: Vec<String> = (0..arguments.len()).map(|i| format!("p{i}")).collect();
        Ok(format!(
            "\n//go:wasmimport {module} {}\nfunc import{name}({} uint32, result unsafe.Pointer)\n\n\
             func step{name}({}) ({value}, *wireStepError) {{\n\
             result := hold[[{words}]uint32]()\nimport{name}({}, result)\nreturn liftStep[{value}](result)\n}}\n",
            function.name,
            core.join(", "),
            parameters.join(", "),
            arguments.join(", "),
        ))
    }
}

fn pascal(name: &str) -> String {
    name.split('-').map(|word| word[..1].to_uppercase() + &word[1..]).collect()
}

fn camel(name: &str) -> String {
    name[..1].to_owned() + &pascal(name)[1..]
}
