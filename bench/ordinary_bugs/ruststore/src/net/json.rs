//! Just enough JSON for requests: a flat object of numbers, strings and literals.

use std::collections::BTreeMap;

/// Maps each field's name to the JSON text of its value.
pub fn fields(text: &str) -> Option<BTreeMap<&str, &str>> {
    let mut fields = BTreeMap::new();
    if text.trim().is_empty() {
        return Some(fields);
    }
    let mut rest = text.trim().strip_prefix('{')?.strip_suffix('}')?.trim();
    while !rest.is_empty() {
        if !fields.is_empty() {
            rest = rest.strip_prefix(',')?;
        }
        let name = scalar(&mut rest)?.strip_prefix('"')?.strip_suffix('"')?;
        rest = rest.strip_prefix(':')?;
        fields.insert(name, scalar(&mut rest)?);
    }
    Some(fields)
}

fn scalar<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let text = rest.trim_start();
    let length = if let Some(inside) = text.strip_prefix('"') {
        let mut escaped = false;
        2 + inside.bytes().position(|byte| {
            let closes = byte == b'"' && !escaped;
            escaped = byte == b'\\' && !escaped;
            closes
        })?
    } else {
        let word = text.split([',', ' ', '\t', '\r', '\n']).next()?;
        let number = word.parse::<f64>().is_ok_and(f64::is_finite);
        (number || matches!(word, "null" | "true" | "false")).then_some(word.len())?
    };
    *rest = text[length..].trim_start();
    Some(&text[..length])
}
