//! Numbers the locals of each function of the page's module by type, and by how often they are used. A list of locals
//! is then a few runs, and functions that do alike use the same numbers, which gzip has seen before.

use std::cmp::Reverse;
use std::convert::Infallible;
use wasm_encoder::reencode::{Error, Reencode};
use wasm_encoder::{CodeSection, Function, Module};
use wasmparser::{FunctionBody, Operator, Parser, Payload};

/// The same module with its locals in another order.
pub(super) fn by_use(module: &[u8]) -> Result<Vec<u8>, Error> {
    let (mut of_types, mut parameters) = (Vec::new(), Vec::new());
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::TypeSection(types) => {
                for function in types.into_iter_err_on_gc_types() {
                    of_types.push(function?.params().len());
                }
            }
            Payload::FunctionSection(functions) => {
                for of_type in functions {
                    parameters.push(of_types[of_type? as usize]);
                }
            }
            _ => {}
        }
    }
    let mut sorted = Module::new();
    Locals(parameters.into_iter()).parse_core_module(&mut sorted, Parser::new(0), module)?;
    Ok(sorted.finish())
}

/// How many parameters each function that is still to come has: they are its first locals, and stay.
struct Locals(std::vec::IntoIter<usize>);

impl Reencode for Locals {
    type Error = Infallible;

    fn parse_function_body(
        &mut self,
        code: &mut CodeSection,
        body: FunctionBody<'_>,
    ) -> Result<(), Error> {
        let parameters = self.0.next().expect("each body has a type");
        let mut locals = Vec::new();
        for run in body.get_locals_reader()? {
            let (count, of_type) = run?;
            for _ in 0..count {
                locals.push((parameters + locals.len(), of_type));
            }
        }
        let mut operators: Vec<_> =
            body.get_operators_reader()?.into_iter().collect::<Result<_, _>>()?;
        // How often each is used, and where first.
        let mut uses = vec![(0, usize::MAX); parameters + locals.len()];
        for (place, old) in operators.iter_mut().filter_map(local).enumerate() {
            let (count, first) = &mut uses[*old as usize];
            (*count, *first) = (*count + 1, place.min(*first));
        }
        locals.sort_by_key(|&(old, of_type)| (of_type, Reverse(uses[old].0), uses[old].1));
        let mut numbers: Vec<u32> = (0..).take(uses.len()).collect();
        let mut types = Vec::new();
        for (place, (old, of_type)) in locals.into_iter().enumerate() {
            numbers[old] = (parameters + place) as u32;
            types.push(self.val_type(of_type)?);
        }
        operators.iter_mut().filter_map(local).for_each(|local| *local = numbers[*local as usize]);
        let mut function = Function::new_with_locals_types(types);
        for operator in operators {
            function.instruction(&self.instruction(operator)?);
        }
        code.function(&function);
        Ok(())
    }
}

fn local<'a>(operator: &'a mut Operator<'_>) -> Option<&'a mut u32> {
    match operator {
        Operator::LocalGet { local_index }
        | Operator::LocalSet { local_index }
        | Operator::LocalTee { local_index } => Some(local_index),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use wasm_encoder::ValType::{self, I32, I64};
    use wasm_encoder::{FunctionSection, TypeSection};

    /// One function with one parameter and these locals, which sets some to themselves.
    fn module(locals: [ValType; 3], used: [u32; 5]) -> Vec<u8> {
        let mut function = Function::new_with_locals_types(locals);
        for local in used {
            function.instructions().local_get(local).local_tee(local).local_set(local);
        }
        function.instructions().end();
        let mut types = TypeSection::new();
        types.ty().function([I64], []);
        let mut module = Module::new();
        module.section(&types).section(FunctionSection::new().function(0));
        module.section(CodeSection::new().function(&function));
        module.finish()
    }

    #[test]
    fn parameters_stay_and_the_most_used_local_of_a_type_comes_first() {
        let sorted = by_use(&module([I32, I64, I32], [0, 1, 2, 3, 3])).unwrap();
        assert_eq!(sorted, module([I32, I32, I64], [0, 2, 3, 1, 1]));
    }
}
