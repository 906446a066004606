//! No source of the allowed size overflows a stack. A failure ends the process.

use proptest::prelude::*;
use proptest::sample::select;

use super::*;

/// A longer source of these constructs may be rejected for the memory of its compilation.
const MAX_SOURCE_BYTES: usize = 180 << 10;

/// What can be repeated after an expression in parentheses.
const LINKS: &[&str] = &[
    ".a", "[a]", "()", "{}", ":a()", "+a", "*1", "<a", "==a", " or a", " and a", "..a", "^a", ".a()",
    "<<a>>()",
];
/// What can be around an expression.
const WRAPPERS: &[(&str, &str)] = &[
    ("", ""),
    ("-", ""),
    ("not ", ""),
    ("{", "}"),
    ("a(", ")"),
    ("a[", "]"),
    ("`{", "}`"),
    ("", "::a"),
    ("a::typeof(", ")"),
    ("if ", " then a else a"),
    ("function() return ", " end"),
    ("function() while ", " do end end"),
];
const STATEMENTS: &[(&str, &str)] =
    &[("return ", ""), ("if ", " then end"), ("local b b = ", ""), ("a[", "] += 1")];

/// A chain of links with a length, in a wrapper.
type Layer = (&'static str, usize, (&'static str, &'static str));

/// Repeats the layers around each other, up to a size.
fn source((start, end): (&str, &str), layers: &[Layer], max_bytes: usize) -> String {
    let mut expression = "a".to_owned();
    for (link, length, (before, after)) in layers.iter().cycle() {
        let deeper = format!("({before}{expression}{}{after})", link.repeat(*length));
        if start.len() + deeper.len() + end.len() > max_bytes {
            break;
        }
        expression = deeper;
    }
    format!("{start}{expression}{end}")
}

/// Compiles and runs a script, which must not be rejected for its size.
fn run(source: &str) -> String {
    assert!(crate::compilation_bytes(source.as_bytes()) < crate::budget::MAX_MEMORY_BYTES);
    let reply = Server::new().eval(source);
    assert!(!reply.contains("is larger") && !reply.contains("names and constants"), "{reply}");
    reply
}

#[test]
fn the_deepest_tree_of_each_chain_fits_on_the_stack() {
    let fields = source(STATEMENTS[0], &[(".a", 500, WRAPPERS[0])], MAX_SOURCE_BYTES);
    assert!(run(&fields).contains("nonexistent global variable 'a'"));
    for statement in STATEMENTS {
        for link in LINKS {
            run(&source(*statement, &[(link, 400, WRAPPERS[0])], MAX_SOURCE_BYTES));
        }
    }
}

#[test]
fn a_source_that_needs_too_much_memory_is_not_compiled() {
    let calls = source(STATEMENTS[0], &[("{}", 400, WRAPPERS[0])], 256 << 10);
    assert!(Server::new().eval(&calls).contains("too complex to compile"));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    #[ignore = "make test-exhaustive"]
    fn any_mix_of_constructs_fits_on_the_stack(
        statement in select(STATEMENTS),
        layers in prop::collection::vec((select(LINKS), 100..600_usize, select(WRAPPERS)), 1..5),
        max_bytes in prop_oneof![Just(MAX_SOURCE_BYTES), 0..MAX_SOURCE_BYTES],
    ) {
        run(&source(statement, &layers, max_bytes));
    }
}
