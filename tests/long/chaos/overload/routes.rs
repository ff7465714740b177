//! Builds requests of the HTTP API. Its router cannot be enumerated, so the routes are listed here.

use super::values::Values;

/// A request line. `{name}` is a field, and the parameters after `?` are optional.
pub(super) const ROUTES: [&str; 19] = [
    "GET /v1/kv/{key}?revision&consistency",
    "HEAD /v1/kv/{key}?revision&consistency",
    "GET /v1/kv/{prefix}?revision&consistency&limit&after&keys_only",
    "PUT /v1/kv/{key}?ttl&if_absent",
    "DELETE /v1/kv/{key}?if_revision",
    "DELETE /v1/kv/{prefix}",
    "GET /v1/watch/{key}?from_revision&previous",
    "GET /v1/watch/{prefix}?from_revision&previous",
    "GET /v1/lease/{lease}",
    "POST /v1/lease/{lease}",
    "DELETE /v1/lease/{lease}",
    "POST /v1/login",
    "GET /v1/status",
    "GET /metrics",
    "GET /livez",
    "GET /readyz",
    "GET /health",
    "GET /version",
    "GET /",
];

/// The longest field in a URI, in bytes. Two of them fit the limit of the attacker's HTTP library.
const FIELD_BYTES_MAX: usize = 30_000;

/// Returns the method and the target of a request.
pub(super) fn line(route: &'static str, values: &mut Values) -> (&'static str, String) {
    let (method, target) = route.split_once(' ').expect("a route has a method");
    let (path, parameters) = target.split_once('?').unwrap_or((target, ""));
    let (path, field) = path.trim_end_matches('}').split_once('{').unwrap_or((path, ""));
    let key = match field {
        "" => String::new(),
        "lease" => format!("{:x}", values.number(field)),
        _ => text(field, values),
    };
    let mut query = Vec::from_iter((field == "prefix").then(|| field.to_owned()));
    for name in parameters.split_terminator('&') {
        if values.flag(name) {
            query.push(match name {
                "keys_only" | "previous" | "if_absent" => name.to_owned(),
                "consistency" => format!("{name}=local"),
                "after" => format!("{name}={}", text(name, values)),
                _ => format!("{name}={}", values.number(name).max(1)),
            });
        }
    }
    let separator = if query.is_empty() { "" } else { "?" };
    (method, format!("{path}{key}{separator}{}", query.join("&")))
}

pub(super) fn body(route: &str, values: &mut Values) -> Vec<u8> {
    let has_body = route.starts_with("PUT") || values.random("body").chance(15);
    if has_body { values.text("value").into() } else { Vec::new() }
}

fn text(name: &str, values: &mut Values) -> String {
    let text = values.text(name);
    text[..text.len().min(FIELD_BYTES_MAX)].replace('\u{1}', "v")
}
