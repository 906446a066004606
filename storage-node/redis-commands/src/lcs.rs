//! LCS: the longest common subsequence of two strings.

use bytes::Bytes;

use crate::arguments::{integer, is, rest, word};
use crate::spec::{Access, Keys};
use crate::{Command, Context, Error, Kind, Reply, Result};

pub(crate) const COMMANDS: &[Command] = &[Command::new("lcs", -3, Access::Read, Keys::TWO, lcs)];

/// LCS key key [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]
fn lcs(context: &mut Context<'_>, words: &[Bytes]) -> Result<Reply> {
    let first = string(context, word(words, 1))?;
    let second = string(context, word(words, 2))?;
    let mut only_length = false;
    let mut has_ranges = false;
    let mut with_lengths = false;
    let mut min_length = 0;
    let mut options = rest(words, 3).iter();
    while let Some(option) = options.next() {
        match () {
            () if is(option, "LEN") => only_length = true,
            () if is(option, "IDX") => has_ranges = true,
            () if is(option, "WITHMATCHLEN") => with_lengths = true,
            () => {
                let length =
                    options.next().filter(|_| is(option, "MINMATCHLEN")).ok_or_else(Error::syntax)?;
                min_length = usize::try_from(integer(length)?).unwrap_or(0);
            }
        }
    }
    if only_length && has_ranges {
        return Err(Error::new("If you want both the length and indexes, please just use IDX."));
    }
    let positions = common_positions(context, &first, &second)?;
    if only_length {
        return Ok(Reply::count(positions.len()));
    }
    if !has_ranges {
        let common: Vec<u8> = positions.iter().rev().filter_map(|(at, _)| first.get(*at).copied()).collect();
        return Ok(Reply::bulk(common));
    }
    let runs = positions.chunk_by(|later, earlier| *later == (earlier.0 + 1, earlier.1 + 1));
    let matches = runs.filter(|run| run.len() >= min_length).filter_map(|run| {
        let start = run.last()?;
        let length = run.len();
        let range = |start: usize| Reply::Array(vec![Reply::count(start), Reply::count(start + length - 1)]);
        let mut fields = vec![range(start.0), range(start.1)];
        fields.extend(with_lengths.then_some(Reply::count(length)));
        Some(Reply::Array(fields))
    });
    Ok(Reply::Map(vec![
        (Reply::bulk("matches"), Reply::Array(matches.collect())),
        (Reply::bulk("len"), Reply::count(positions.len())),
    ]))
}

fn string(context: &mut Context<'_>, key: &Bytes) -> Result<Bytes> {
    match context.store.get(key)? {
        Some(item) if item.kind == Kind::String => Ok(item.value),
        Some(_) => Err(Error::new("The specified keys must contain string values")),
        None => Ok(Bytes::new()),
    }
}

/// The positions of the subsequence in both strings, from its end. Among several, it is the one of Redis.
fn common_positions(context: &mut Context<'_>, first: &[u8], second: &[u8]) -> Result<Vec<(usize, usize)>> {
    let width = second.len() + 1;
    let cells = width.saturating_mul(first.len() + 1);
    let bytes = cells.saturating_mul(size_of::<u32>());
    context.hold(bytes)?;
    context.store.charge(bytes)?;
    // The length of the result for each pair of prefixes.
    let mut table: Vec<u32> = Vec::with_capacity(cells);
    let length =
        |table: &[u32], row: usize, column: usize| table.get(row * width + column).copied().unwrap_or(0);
    for row in 0..=first.len() {
        for column in 0..width {
            let cell = match () {
                () if row == 0 || column == 0 => 0,
                () if first.get(row - 1) == second.get(column - 1) => length(&table, row - 1, column - 1) + 1,
                () => length(&table, row - 1, column).max(length(&table, row, column - 1)),
            };
            table.push(cell);
        }
    }
    let mut positions = Vec::new();
    let mut row = first.len();
    let mut column = second.len();
    while row > 0 && column > 0 {
        if first.get(row - 1) == second.get(column - 1) {
            row -= 1;
            column -= 1;
            positions.push((row, column));
        } else if length(&table, row - 1, column) > length(&table, row, column - 1) {
            row -= 1;
        } else {
            column -= 1;
        }
    }
    Ok(positions)
}

#[cfg(test)]
mod tests {
    use crate::memory::MemoryStore;
    use crate::transcript::check;

    #[test]
    fn the_subsequence_and_its_ranges_are_found() {
        let transcript = "
            MSET a ohmytext b mynewtext -> OK
            LCS a b -> mytext
            LCS a absent LEN -> 0
            LCS a b IDX -> [matches [[[4 7] [5 8]] [[2 3] [0 1]]] len 6]
            LCS a b IDX MINMATCHLEN 4 WITHMATCHLEN -> [matches [[[4 7] [5 8] 4]] len 6]
            LCS a b IDX LEN -> -ERR If you want both
            SETRANGE long 5000 x -> 5001
            LCS long long -> -ERR the command needs more than 64 MiB";
        check(&mut MemoryStore::default(), transcript);
    }
}
