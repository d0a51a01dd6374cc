use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::*;

fn redactor() -> Redactor {
    Redactor::new(&BTreeMap::from([("pw".to_owned(), "s3cr\"t/x".to_owned())]))
}

#[test]
fn json_of_kubectl_and_python_and_lower_case_urls_are_searched() {
    let redactor = Redactor::new(&BTreeMap::from([("pw".to_owned(), "a<&ä/b".to_owned())]));
    for text in [r"a\u003c\u0026ä/b", r"a<&\u00e4/b", "a%3c%26%c3%a4%2fb", "a%3C%26%C3%A4%2Fb"] {
        assert!(redactor.text(text).starts_with(&token("pw")[..token("pw").len() - '\u{27E7}'.len_utf8()]), "{text}");
    }
}

#[test]
fn every_form_is_replaced() {
    for form in [
        "s3cr\"t/x",
        "czNjciJ0L3g=",
        "czNjciJ0L3g",
        "733363722274 2f78".replace(' ', "").as_str(),
        "s3cr%22t%2Fx",
        "s3cr\\\"t/x",
    ] {
        let text = redactor().text(&format!("before {form} after"));
        assert!(text.starts_with("before \u{27E6}secret:pw") && text.ends_with("\u{27E7} after"), "{form}: {text}");
    }
}

#[test]
fn a_secret_that_is_learnt_is_replaced_by_all_who_share_the_redactor() {
    let redactor = redactor();
    let shared = redactor.clone();
    redactor.learn("join.stdout", "join 192.0.2.7:6443 --token abcdef.0123456789abcdef");
    let text = shared.text("join 192.0.2.7:6443 --token abcdef.0123456789abcdef; s3cr\"t/x");
    assert_eq!(text, format!("{}; {}", token("join.stdout"), token("pw")));
    for form in
        ["token=abcdef.0123456789abcdef", "am9pbiAxOTIuMC4yLjc6NjQ0MyAtLXRva2VuIGFiY2RlZi4wMTIzNDU2Nzg5YWJjZGVmCg=="]
    {
        assert!(shared.text(form).contains("secret:join.stdout:"), "{}", shared.text(form));
    }
    assert_eq!(shared.text("192.0.2.7:6443"), "192.0.2.7:6443", "an address is no secret");
    redactor.learn("join.stdout", "another value of it");
    let both = shared.text("abcdef.0123456789abcdef another value of it");
    assert!(!both.contains("abcdef.0") && !both.contains("another"), "{both}");
}

#[test]
fn a_secret_is_found_within_the_base64_of_a_longer_text() {
    let redactor = Redactor::new(&[("pw".to_owned(), "hunter2hunter2".to_owned())].into());
    // No neighbouring character that holds bits of the secret remains.
    for (text, begins, ends) in [
        ("a:hunter2hunter2", "YT", "=="),
        ("ab:hunter2hunter2", "YWI6", ""),
        ("abc:hunter2hunter2", "YWJjO", ""),
        ("admin:hunter2hunter2\n", "YWRtaW46", ""),
        ("a:hunter2hunter2 and more", "YT", "BhbmQgbW9yZQ=="),
    ] {
        assert_eq!(redactor.text(&STANDARD.encode(text)), format!("{begins}{}{ends}", token("pw:base64")), "{text:?}");
    }
    let short = Redactor::new(&[("pin".to_owned(), "1234".to_owned())].into());
    let others = STANDARD.encode("abcdefghijklmnopqrstuvwxyz0123");
    assert_eq!(short.text(&others), others, "a short one is not sought in other people's base64");
}

#[test]
fn what_was_redacted_is_put_back() {
    let original = b"user=a\npassword=s3cr\"t/x\n\xff".to_vec();
    let redacted = redactor().bytes(Bytes(original.clone()));
    assert_ne!(redacted.0, original);
    assert_eq!(fill_in_secrets(&redacted.0, |name| (name == "pw").then_some("s3cr\"t/x")), original);
}

#[test]
fn numbers_that_are_secrets_come_back_as_numbers() {
    let redactor = Redactor::new(&[("pin".to_owned(), "4711".to_owned())].into());
    let before = serde_json::json!({"id": 4711, "text": token("pin"), "all": [4711, 4712]});
    let mut value = before.clone();
    redactor.hide_numbers(&mut value);
    assert!(!value.to_string().contains("4711"), "{value}");
    redactor.show_numbers(&mut value);
    assert_eq!(value, before);
}

#[test]
fn an_unknown_token_stays() {
    let text = "\u{27E6}secret:other\u{27E7} \u{27E6}secret:";
    assert_eq!(fill_in_secrets(text.as_bytes(), |_| None), text.as_bytes());
}
