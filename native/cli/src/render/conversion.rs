//! What a value, which is always text, means as a number or a boolean.
//!
//! MiniJinja orders values by their type first, and takes any text but the empty one for true. Here
//! text is converted if its meaning is clear, and is an error if the template may mean two things.
//! No error quotes a value, which may be a secret.

use minijinja::value::ValueKind;
use minijinja::{Error, ErrorKind, Value};
use serde_json::Value as Json;

/// How two operands are combined.
#[derive(Clone, Copy)]
pub(super) enum Operation {
    Equality,
    Order,
    Membership,
    Addition,
    Multiplication,
}

pub(super) fn invalid(message: &'static str) -> Error {
    Error::new(ErrorKind::InvalidOperation, message)
}

/// The number that `value` spells, if it is text. A value from a file may end with a line break.
pub(super) fn spelled_number(value: &Value) -> Option<Value> {
    let text = value.as_str()?.trim();
    if let Ok(integer) = text.parse::<i128>() {
        return Some(integer.into());
    }
    // This leaves out `nan`, `inf` and `1.`.
    if !text.ends_with(|last: char| last.is_ascii_digit()) {
        return None;
    }
    text.parse::<f64>().ok().map(Value::from)
}

/// The boolean that `value` spells, if it is text. The words are those of Ansible's filter `bool`.
fn spelled_boolean(value: &Value) -> Option<bool> {
    match &*value.as_str()?.trim().to_ascii_lowercase() {
        "true" | "yes" | "on" | "1" => Some(true),
        "false" | "no" | "off" | "0" => Some(false),
        _ => None,
    }
}

/// The filter `bool`.
pub(super) fn to_boolean(value: &Value) -> Result<bool, Error> {
    match value.as_str() {
        None | Some("") => Ok(value.is_true()),
        Some(_) => spelled_boolean(value)
            .ok_or_else(|| invalid("the value is none of true, yes, on, 1, false, no, off and 0")),
    }
}

/// Fails if a condition could ask either whether `value` is true or whether it is set, and the two
/// answers differ.
pub(super) fn check_condition(value: &Value) -> Result<(), Error> {
    if spelled_boolean(value) == Some(false) {
        return Err(invalid(
            "a text such as false or 0 is not empty, and so would count as true; write `| bool` \
             after it to test a switch, `!= ''` to test whether it is empty, or \
             `| default(5, true)` in place of `or 5`",
        ));
    }
    Ok(())
}

/// `value` in the type of `other`, if it spells such a value.
pub(super) fn like(value: &Value, other: &Value) -> Value {
    let converted = match other.kind() {
        ValueKind::Number => spelled_number(value),
        ValueKind::Bool => spelled_boolean(value).map(Value::from),
        _ => None,
    };
    converted.unwrap_or_else(|| value.clone())
}

/// Returns the operands for which MiniJinja's own operation gives the right answer. The right one
/// keeps its meaning, because a chain such as `1 < a < 9` uses it again.
pub(super) fn operands(
    operation: Operation,
    left: &Value,
    right: &Value,
) -> Result<[Value; 2], Error> {
    let unchanged = [left.clone(), right.clone()];
    // The operation itself reports a missing key.
    if left.is_undefined() || right.is_undefined() {
        return Ok(unchanged);
    }
    let numbers = (spelled_number(left), spelled_number(right));
    match (operation, numbers) {
        (Operation::Equality, _) if are_equal(left, right)? => Ok([right.clone(), right.clone()]),
        (Operation::Order, _) => ordered(left, right),
        (Operation::Membership, _) => {
            Ok([member(left, right)?.unwrap_or_else(|| left.clone()), right.clone()])
        }
        (Operation::Addition, (Some(_), Some(_))) => Err(invalid(
            "+ would join two numbers as text; write `| int` after each, or join them with ~",
        )),
        (Operation::Multiplication, (Some(_), _) | (_, Some(_))) => {
            Err(invalid("* would repeat a number as text; write `| int` or `| float` after it"))
        }
        _ => Ok(unchanged),
    }
}

fn is_list(value: &Value) -> bool {
    matches!(value.kind(), ValueKind::Seq | ValueKind::Iterable)
}

fn elements(value: &Value) -> Result<Vec<Value>, Error> {
    Ok(value.try_iter()?.collect())
}

/// Whether the two are equal once their texts are converted, also those in lists and maps.
fn are_equal(left: &Value, right: &Value) -> Result<bool, Error> {
    let are_maps = left.kind() == ValueKind::Map && right.kind() == ValueKind::Map;
    if !(are_maps || is_list(left) && is_list(right)) {
        return Ok(like(left, right) == like(right, left));
    }
    // The elements of a map are its names.
    let (ours, theirs) = (elements(left)?, elements(right)?);
    if ours.len() != theirs.len() {
        return Ok(false);
    }
    for (our, their) in ours.iter().zip(&theirs) {
        let is_equal = if !are_maps {
            are_equal(our, their)?
        } else if let Some(name) = member(our, right)? {
            are_equal(&left.get_item(our)?, &right.get_item(&name)?)?
        } else {
            false
        };
        if !is_equal {
            return Ok(false);
        }
    }
    Ok(true)
}

/// The element of a list, or the name in a map, that equals `value`.
fn member(value: &Value, container: &Value) -> Result<Option<Value>, Error> {
    if let Some(text) = container.as_str() {
        return check_search(value, text).map(|()| None);
    }
    let is_map = container.kind() == ValueKind::Map;
    // This spares a search through all `keys`.
    if is_map && value.as_str().is_some() {
        let boolean = spelled_boolean(value).map(Value::from);
        let mut names = [Some(value.clone()), spelled_number(value), boolean].into_iter().flatten();
        return Ok(names.find(|name| container.get_item(name).is_ok_and(|it| !it.is_undefined())));
    }
    if is_map || is_list(container) {
        for element in container.try_iter()? {
            if are_equal(value, &element)? {
                return Ok(Some(element));
            }
        }
    }
    Ok(None)
}

/// Fails if `value in text` would search the characters of what is probably meant as a list.
fn check_search(value: &Value, text: &str) -> Result<(), Error> {
    let is_part_of_element = |part: &str| {
        let is_whole = |it: &Json| it.as_str().map_or_else(|| it.to_string(), Into::into) == part;
        part.contains(char::is_alphanumeric)
            && text.contains(part)
            && serde_json::from_str::<Vec<Json>>(text).is_ok_and(|it| !it.iter().any(is_whole))
    };
    if value.as_str().is_none_or(is_part_of_element) {
        return Err(invalid(
            "`in` would search the characters of a text, and find 8 in [80]; write `| fromjson` \
             or `| split(',')` after a list, or use `.count('8')` to search a text",
        ));
    }
    Ok(())
}

/// The operands of `<` and the like, as two values of one kind.
fn ordered(left: &Value, right: &Value) -> Result<[Value; 2], Error> {
    if is_list(left) && is_list(right) {
        let (mut ours, mut theirs) = (elements(left)?, elements(right)?);
        for (our, their) in ours.iter_mut().zip(&mut theirs) {
            if are_equal(our, their)? {
                *our = their.clone();
                continue;
            }
            [*our, *their] = ordered(our, their)?;
            // The first difference decides.
            if our != their {
                break;
            }
        }
        return Ok([ours.into(), theirs.into()]);
    }
    if let (Some(left), Some(right)) = (spelled_number(left), spelled_number(right)) {
        if left.is_integer() && right.is_integer() {
            return Ok([left, right]);
        }
        return Err(invalid(
            "texts such as 1.10 and 1.9 have one order as numbers and another as versions; write \
             `| float` after each, or `| split('.')`",
        ));
    }
    let [left, right] = [like(left, right), like(right, left)];
    match (left.kind(), right.kind()) {
        (ValueKind::Number, ValueKind::Number) | (ValueKind::Bool, ValueKind::Bool) => {}
        (ValueKind::String, ValueKind::String) => check_text_order(&left, &right)?,
        (ValueKind::Undefined, _) | (_, ValueKind::Undefined) => {
            return Err(ErrorKind::UndefinedError.into());
        }
        (ValueKind::None, _) | (_, ValueKind::None) => {
            return Err(invalid("none has no order; give `get` a default, as in `get('a', 0)`"));
        }
        (ValueKind::String, _) | (_, ValueKind::String) => {
            return Err(invalid("a text that is no number is ordered only among other texts"));
        }
        _ => return Err(invalid("only two numbers, texts, booleans or lists have an order")),
    }
    Ok([left, right])
}

/// Fails for two sizes, durations or versions whose characters need not have the order of their
/// meanings. They do if only the digits differ, or if a date meets a date with a time.
pub(super) fn check_text_order(left: &Value, right: &Value) -> Result<(), Error> {
    const DATE: &str = "0000-00-00";
    let mut forms = [left, right].map(|value| {
        let text = value.as_str().unwrap_or_default().trim();
        text.strip_prefix('v').unwrap_or(text).replace(|it: char| it.is_ascii_digit(), "0")
    });
    forms.sort();
    let [first, second] = forms;
    let is_comparable = first == second || first == DATE && second.starts_with(DATE);
    if first.starts_with('0') && second.starts_with('0') && !is_comparable {
        return Err(invalid(
            "as text, 512M is more than 1024M, and 1.9.0 more than 1.10.0; remove the unit, as \
             with `| replace('M', '')`, or write `| split('.')` after a version",
        ));
    }
    Ok(())
}
