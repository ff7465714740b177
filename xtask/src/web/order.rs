//! Puts functions of the page's module that are alike next to each other. gzip looks back 32 KiB for what it has seen,
//! and wasm-bindgen writes them by length, which scatters the likes over twenty times as much.

use std::convert::Infallible;
use wasm_encoder::reencode::{Error, Reencode};
use wasm_encoder::{CodeSection, FunctionSection, ImportSection, Module};
use wasmparser::{
    CodeSectionReader, CustomSectionReader, FunctionSectionReader, ImportSectionReader, Parser,
    Payload, TypeRef,
};

/// How many bytes in a row are a phrase that functions can have in common.
const PHRASE_BYTES: usize = 6;

/// A phrase that more functions have is in sight everywhere.
const HOLDERS_MAX: usize = 200;

/// After so many bytes a phrase counts half.
const HALF_LIFE_BYTES: f64 = 12_000.0;

/// How much less a phrase counts that more functions have, and a function that has more phrases: powers, found by trying.
const RARITY: f64 = 0.75;
const SIZE: f64 = 0.7;

/// The same module with its functions in another order, its imports' names unpadded, and without custom sections.
pub(super) fn by_likeness(module: &[u8]) -> Result<Vec<u8>, Error> {
    let (mut imported, mut bodies) = (0, Vec::new());
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::ImportSection(imports) => {
                for import in imports.into_imports() {
                    imported += usize::from(matches!(import?.ty, TypeRef::Func(_)));
                }
            }
            Payload::CodeSectionEntry(body) => bodies.push(body.as_bytes()),
            _ => {}
        }
    }
    let order = order(&bodies);
    let mut indexes: Vec<u32> = (0..).take(imported + bodies.len()).collect();
    for (new, old) in order.iter().enumerate() {
        indexes[imported + old] = (imported + new) as u32;
    }
    let mut ordered = Module::new();
    Order { order, indexes }.parse_core_module(&mut ordered, Parser::new(0), module)?;
    Ok(ordered.finish())
}

/// Next comes always the function of which the greatest share was seen lately; rare phrases count most.
fn order(bodies: &[&[u8]]) -> Vec<usize> {
    let mut all: Vec<(&[u8], usize)> = Vec::new();
    for (function, body) in bodies.iter().enumerate() {
        all.extend(body.windows(PHRASE_BYTES).map(|phrase| (phrase, function)));
    }
    all.sort_unstable();
    all.dedup();
    let holders = all.chunk_by(|a, b| a.0 == b.0);
    let holders: Vec<_> = holders.filter(|all| (2..=HOLDERS_MAX).contains(&all.len())).collect();
    let weight = |phrase: usize| (holders[phrase].len() as f64).powf(-RARITY);
    let (mut phrases, mut whole) = (vec![Vec::new(); bodies.len()], vec![1.0_f64; bodies.len()]);
    for (phrase, holders) in holders.iter().enumerate() {
        for &(_, function) in *holders {
            phrases[function].push(phrase);
            whole[function] += weight(phrase);
        }
    }
    whole.iter_mut().for_each(|whole| *whole = whole.powf(SIZE));

    // What is new counts more and more, which is the same as that all the old fades.
    let (mut newest, mut counts) = (1.0, vec![0.0; holders.len()]);
    let mut shares = vec![0.0_f64; bodies.len()];
    let (mut left, mut order): (Vec<usize>, _) = ((0..bodies.len()).collect(), Vec::new());
    while let Some(&next) = left.iter().max_by(|a, b| shares[**a].total_cmp(&shares[**b])) {
        left.retain(|function| *function != next);
        order.push(next);
        newest *= (bodies[next].len() as f64 / HALF_LIFE_BYTES).exp2();
        for &phrase in &phrases[next] {
            let gain = (newest - std::mem::replace(&mut counts[phrase], newest)) * weight(phrase);
            for &(_, function) in holders[phrase] {
                shares[function] += gain / whole[function];
            }
        }
    }
    order
}

struct Order {
    /// The old places of the module's own functions, in their new order.
    order: Vec<usize>,
    /// The new index of every function, the imported ones too, by its old.
    indexes: Vec<u32>,
}

impl Reencode for Order {
    type Error = Infallible;

    fn function_index(&mut self, old: u32) -> Result<u32, Error> {
        Ok(self.indexes[old as usize])
    }

    fn parse_import_section(
        &mut self,
        new: &mut ImportSection,
        old: ImportSectionReader<'_>,
    ) -> Result<(), Error> {
        for import in old.into_imports() {
            let import = import?;
            new.import(import.module, &super::unpadded(import.name), self.entity_type(import.ty)?);
        }
        Ok(())
    }

    /// Left out: what is there, the list of the target's features, is for linkers.
    fn parse_custom_section(
        &mut self,
        _: &mut Module,
        _: CustomSectionReader<'_>,
    ) -> Result<(), Error> {
        Ok(())
    }

    fn parse_function_section(
        &mut self,
        new: &mut FunctionSection,
        old: FunctionSectionReader<'_>,
    ) -> Result<(), Error> {
        let types = old.into_iter().collect::<Result<Vec<_>, _>>()?;
        for place in &self.order {
            new.function(types[*place]);
        }
        Ok(())
    }

    fn parse_code_section(
        &mut self,
        new: &mut CodeSection,
        old: CodeSectionReader<'_>,
    ) -> Result<(), Error> {
        let bodies = old.into_iter().collect::<Result<Vec<_>, _>>()?;
        let mut order = self.order.clone().into_iter();
        order.try_for_each(|place| self.parse_function_body(new, bodies[place].clone()))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn functions_that_are_alike_become_neighbours() {
        let bodies = ["a leader sends", "votes are counted", "the leader sends", "votes are lost"];
        assert_eq!(super::order(&bodies.map(str::as_bytes)), [3, 1, 2, 0]);
    }
}
