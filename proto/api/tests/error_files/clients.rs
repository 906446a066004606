//! The reasons and limits for the clients in other languages. Each reason has a verdict and a class of errors.

use std::collections::BTreeSet;

use trilith_proto::failure::Retry;
use trilith_proto::v1::Reason;

use crate::{NOTICE, each_limit, each_reason, upper_snake_case};

pub fn go() -> String {
    let reasons = each_reason(|reason| {
        format!("\t// {}.\n\tReason{reason:?} Reason = {:?}\n", reason.row().summary, reason.name())
    });
    let limits = each_limit(|limit| {
        format!("\t// The {}.\n\tLimit{limit:?} LimitName = {:?}\n", limit.description(), limit.name())
    });
    let rows = each_reason(|reason| {
        let verdict = match verdict(reason) {
            // The package uses these names otherwise.
            "rejected" => "refused",
            "unknown_table" => "tableUnknown",
            verdict => verdict,
        };
        let error = reason.row().client;
        format!(
            "\tcase wire.Reason_{}:\n\t\treturn row{{Reason{reason:?}, {verdict}, Err{error:?}}}\n",
            reason.as_str_name()
        )
    });
    format!(
        "// {NOTICE}

package trilith

import \"trilith.dev/client/internal/wire\"

// The reasons of errors.
const (
{reasons})

// The limits that a request can exceed.
const (
{limits})

func rowOf(failure *wire.Failure) row {{
\tswitch failure.GetDetail().GetReason() {{
{rows}\tdefault:
\t\treturn rowOfCode(failure.GetCode())
\t}}
}}
"
    )
}

pub fn java_reasons() -> String {
    let kind = |reason: Reason| upper_snake_case(&format!("{:?}", reason.row().client));
    let reasons = each_reason(|reason| {
        let verdict = verdict(reason).to_uppercase();
        format!(
            "    /** {}. */\n    {}(Verdict.{verdict}, Kind.{}),\n",
            reason.row().summary,
            reason.name(),
            kind(reason)
        )
    });
    let kinds: BTreeSet<_> = Reason::ALL.iter().copied().map(kind).collect();
    let kinds = Vec::from_iter(kinds).join(",\n        ");
    let cases =
        each_reason(|reason| format!("            case {} -> {};\n", reason.as_str_name(), reason.name()));
    format!(
        "// {NOTICE}
package dev.trilith;

import dev.trilith.RetryPolicy.Verdict;
import dev.trilith.v1.Failure;

/** The cause of an error. */
public enum Reason {{
{reasons}    ;

    /** The class of the exception. */
    enum Kind {{
        {kinds}
    }}

    final Verdict verdict;
    final Kind kind;

    Reason(Verdict verdict, Kind kind) {{
        this.verdict = verdict;
        this.kind = kind;
    }}

    /** Returns null if the failure is not from a node, or has a newer reason. */
    static Reason of(Failure failure) {{
        return switch (failure.getDetail().getReason()) {{
{cases}            case REASON_UNSPECIFIED, UNRECOGNIZED -> null;
        }};
    }}
}}
"
    )
}

pub fn java_limits() -> String {
    let limits =
        each_limit(|limit| format!("    /** The {}. */\n    {},\n", limit.description(), limit.name()));
    format!(
        "// {NOTICE}
package dev.trilith;

/** A limit that a request can exceed. */
public enum Limit {{
    /** A limit that this client does not know. */
    UNSPECIFIED,
{limits}}}
"
    )
}

pub fn python() -> String {
    let reasons = each_reason(|reason| format!("    {:?},\n", reason.name()));
    let limit_names = each_limit(|limit| format!("    {:?},\n", limit.name()));
    let limits = each_limit(|limit| format!("    {}: {:?},\n", limit as i32, limit.name()));
    let rows = each_reason(|reason| {
        let verdict = verdict(reason).to_uppercase();
        format!("    {}: ({:?}, {verdict:?}, \"{:?}\"),\n", reason as i32, reason.name(), reason.row().client)
    });
    format!(
        r#""""{NOTICE}"""

from typing import Literal

# The cause of an error.
Reason = Literal[
{reasons}]

# A limit that a request can exceed.
Limit = Literal[
    "UNSPECIFIED",
{limit_names}]

# For the number of each reason: its name, its verdict and the class of its error.
ROWS: dict[int, tuple[Reason, str, str]] = {{
{rows}}}

LIMITS: dict[int, Limit] = {{
{limits}}}
"#
    )
}

pub fn typescript() -> String {
    let rows = each_reason(|reason| {
        format!(
            "  {}: {{ verdict: '{}', error: '{:?}' }},\n",
            reason.name(),
            verdict(reason),
            reason.row().client
        )
    });
    let limits = each_limit(|limit| format!("\n  | '{}'", limit.name()));
    format!(
        "// {NOTICE}

export const ROWS = {{
{rows}}} as const;

/** The cause of an error. */
export type Reason = keyof typeof ROWS;

/** A limit that a request can exceed. */
export type Limit =
  | 'UNSPECIFIED'{limits};
"
    )
}

fn verdict(reason: Reason) -> &'static str {
    match reason.row().retry {
        Retry::Never => "invalid",
        Retry::AfterChange | Retry::AfterJoin(_) => "rejected",
        Retry::FewTimes => "unknown_table",
        Retry::Redirect => "redirected",
        Retry::Soon(_) | Retry::Later(_) => "busy",
        Retry::IfRepeatable => "ambiguous",
        Retry::IfSequenced => "failed",
    }
}
