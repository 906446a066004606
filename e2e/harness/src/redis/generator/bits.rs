//! The commands on the bits of strings.

use rand::RngExt as _;

use super::Generator;
use super::ReplyComparison::Bytes;
use super::templates::DataType;
use super::words::pick;

pub(super) const BITS: DataType = DataType {
    name: "bits",
    commands: &[
        (8, "SETBIT key offset bit", Bytes),
        (4, "GETBIT key offset", Bytes),
        (6, "BITCOUNT key index,index|index,index,BIT|index,index,BYTE|index?", Bytes),
        (8, "BITPOS key bit index|index,index|index,index,BIT|index,index,BYTE?", Bytes),
        (4, "BITOP AND|OR|XOR|NOT|NAND key key+", Bytes),
        (1, "BITOP NOT key key", Bytes),
        (
            10,
            "BITFIELD key GET,type,offset|SET,type,offset,number|INCRBY,type,offset,number|OVERFLOW,overflow+",
            Bytes,
        ),
        (6, "BITFIELD key OVERFLOW overflow SET|INCRBY type offset number", Bytes),
        (2, "BITFIELD_RO key GET,type,offset+ SET,type,offset,number?", Bytes),
        (1, "SET key value", Bytes),
        (2, "GET key", Bytes),
        (2, "DEL key", Bytes),
    ],
    placeholder,
};

fn placeholder(generator: &mut Generator, name: &str) -> Option<Vec<u8>> {
    let is_odd = generator.random.random_bool(0.03);
    let choices: &[&str] = match name {
        // The second one is the first bit above the limit of 8 MiB.
        "offset" if is_odd => &["-1", "67108864", "4294967296", "x", "#-1", "#", "#67108864"],
        "offset" if generator.random.random_bool(0.8) => return Some(generator.integer_in(0..100)),
        "offset" => &["#0", "#1", "#7", "1000"],
        // Redis saturates a field to its maximum if it is set to a number near the lowest 64-bit one.
        "number" => {
            let number = generator.number();
            let is_extreme = number.starts_with(b"-") && number.len() == i64::MIN.to_string().len();
            return Some(if is_extreme { (i64::MIN / 2).to_string().into_bytes() } else { number });
        }
        "bit" if is_odd => &["2", "-1", "x"],
        "bit" => &["0", "1"],
        "type" if is_odd => &["u64", "i65", "i0", "x8", "u", "I8"],
        "type" => &["u1", "i1", "u4", "i5", "u8", "i8", "u16", "i32", "u63", "i63", "i64"],
        "overflow" if is_odd => &["x"],
        "overflow" => &["WRAP", "SAT", "FAIL", "sat"],
        _ => return None,
    };
    Some(pick(&mut generator.random, choices))
}
