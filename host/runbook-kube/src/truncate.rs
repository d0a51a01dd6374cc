//! Truncates long text without leaking secrets. The broker redacts answers later, but only finds whole secrets, so a
//! cut must not leave part of one.

use runbook_model::redact::Redactor;
use runbook_traits::backend::Secrets;

/// Truncates a string to `bytes`. If it is too long, secrets are redacted first.
pub(crate) fn shorten(text: &mut String, bytes: usize, secrets: &Secrets) {
    if text.len() <= bytes {
        return;
    }
    let redactor = Redactor::default();
    for (name, value) in &secrets.0 {
        redactor.learn(name, value);
    }
    *text = redactor.text(text);
    text.truncate(text.floor_char_boundary(bytes));
}

/// Returns the length of the complete lines in an output. Cutting there is safe, because a multi-line secret is
/// redacted line by line. A carriage return, as progress bars write it, also ends a line.
pub(crate) fn whole_lines(output: &[u8]) -> usize {
    output.iter().rposition(|byte| matches!(byte, b'\n' | b'\r')).map_or(0, |end| end + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_half_of_a_secret_stays() {
        let secrets = Secrets([("pw".to_owned(), "correct horse battery".to_owned())].into());
        for at in 0..60 {
            let mut text = format!("{}correct horse battery is wrong{}", "ä".repeat(20), ".".repeat(100));
            shorten(&mut text, at, &secrets);
            assert!(text.len() <= at && !text.contains("corr"), "{text}");
        }
        let mut short = "correct horse battery".to_owned();
        shorten(&mut short, 21, &secrets);
        assert_eq!(short, "correct horse battery", "what is not cut is cleaned with the whole answer");
    }

    #[test]
    fn output_is_cut_at_line_ends() {
        for (output, whole) in [("", 0), ("half", 0), ("a\n", 2), ("a\nb\nhalf", 4), ("50%\r60%", 4)] {
            assert_eq!(whole_lines(output.as_bytes()), whole, "{output:?}");
        }
    }
}
