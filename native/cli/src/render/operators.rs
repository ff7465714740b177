//! Makes a template's operators and conditions follow the rules of [`conversion`].
//!
//! MiniJinja lets a program replace filters and tests, but not operators. So each operator in the
//! compiled template becomes a jump to a few more instructions at its end. Those pass the operands
//! through a filter, run the operator, and jump back.

use super::conversion::{self, Operation};
use minijinja::machinery::{Instruction, Instructions, Token, tokenize};
use minijinja::syntax::SyntaxConfig;
use minijinja::{Environment, Value};

/// The filters have names that no template can write.
const CONDITION: &str = "(condition)";
const EQUALITY: &str = "(equality)";
const ORDER: &str = "(order)";
const MEMBERSHIP: &str = "(membership)";
const ADDITION: &str = "(addition)";
const MULTIPLICATION: &str = "(multiplication)";

/// Has MiniJinja look a filter up by its name, and not in the slots that its compiler has assigned.
const NO_SLOT: u8 = u8::MAX;

/// A jump beyond the last instruction ends the template.
const END: u32 = u32::MAX;

/// Adds the filters that [`rewrite`] needs.
pub(super) fn add_filters(environment: &mut Environment<'_>) {
    environment
        .add_filter(CONDITION, |value: Value| conversion::check_condition(&value).map(|()| value));
    for (name, operation) in [
        (EQUALITY, Operation::Equality),
        (ORDER, Operation::Order),
        (MEMBERSHIP, Operation::Membership),
        (ADDITION, Operation::Addition),
        (MULTIPLICATION, Operation::Multiplication),
    ] {
        environment.add_filter(name, move |left: Value, right: Value| {
            // Unpacking leaves the first element on top of the stack.
            conversion::operands(operation, &left, &right).map(|[left, right]| vec![right, left])
        });
    }
}

/// Writes each literal text as the slice `'text'[:]`. MiniJinja's compiler would otherwise work out
/// `'10' > 50` by its own rules, and leave no operator to [`rewrite`].
pub(super) fn hide_constants(source: &str, syntax: SyntaxConfig) -> String {
    let is_text = |token: &Token<'_>| matches!(token, Token::Str(_) | Token::String(_));
    let tokens = Vec::from_iter(tokenize(source, false, syntax).map_while(Result::ok));
    let mut result = String::new();
    let mut copied = 0;
    for [(token, span), (next, _)] in tokens.array_windows() {
        // Adjacent literals are one text, and `'0' * 8` is meant to repeat it.
        if is_text(token) && !is_text(next) && !matches!(next, Token::Mul) {
            let end = span.end_offset as usize;
            result.extend([&source[copied..end], "[:]"]);
            copied = end;
        }
    }
    result + &source[copied..]
}

pub(super) fn rewrite(instructions: &mut Instructions<'_>) {
    let count = instructions.add(Instruction::Jump(END));
    for index in 0..count {
        let operator = instructions.get(index).expect("it is below the count").clone();
        let mut added = match filter_for(&operator) {
            None => continue,
            Some(CONDITION) => vec![Instruction::ApplyFilter(CONDITION, Some(1), NO_SLOT)],
            Some(filter) => {
                vec![Instruction::ApplyFilter(filter, Some(2), NO_SLOT), Instruction::UnpackList(2)]
            }
        };
        added.extend([operator, Instruction::Jump(index + 1)]);
        let line = instructions.get_line(index).unwrap_or(0) as u16;
        let places =
            Vec::from_iter(added.into_iter().map(|it| instructions.add_with_line(it, line)));
        *instructions.get_mut(index).expect("it is below the count") = Instruction::Jump(places[0]);
    }
}

fn filter_for(instruction: &Instruction<'_>) -> Option<&'static str> {
    Some(match instruction {
        Instruction::Not
        | Instruction::JumpIfFalse(_)
        | Instruction::JumpIfFalseOrPop(_)
        | Instruction::JumpIfTrueOrPop(_) => CONDITION,
        Instruction::Eq | Instruction::Ne => EQUALITY,
        Instruction::Lt | Instruction::Lte | Instruction::Gt | Instruction::Gte => ORDER,
        Instruction::In => MEMBERSHIP,
        Instruction::Add => ADDITION,
        Instruction::Mul => MULTIPLICATION,
        // A link in a chain such as `1 < a < 9`. MiniJinja does not export the type of `operator`.
        Instruction::CompareAndPreserve(operator) => match &*format!("{operator:?}") {
            "Eq" | "Ne" => EQUALITY,
            "In" | "NotIn" => MEMBERSHIP,
            _ => ORDER,
        },
        _ => return None,
    })
}
