//! The dense encoding: six bits per register, starting at the least significant bit of the first byte.

use super::estimate::REGISTERS;

/// The size of all registers.
pub(super) const BYTES: usize = REGISTERS * 6 / 8;
const MASK: u16 = 0x3f;

/// The value of a register.
pub(super) fn get(body: &[u8], index: usize) -> u8 {
    let (at, shift) = (index * 6 / 8, index * 6 % 8);
    let low = body[at];
    // The last register ends with the last byte.
    let high = body.get(at + 1).copied().unwrap_or(0);
    (u16::from_le_bytes([low, high]) >> shift & MASK) as u8
}

/// Sets the value of a register.
pub(super) fn set(body: &mut [u8], index: usize, value: u8) {
    let (at, shift) = (index * 6 / 8, index * 6 % 8);
    let (mask, value) = ((MASK << shift).to_le_bytes(), (u16::from(value) << shift).to_le_bytes());
    body[at] = body[at] & !mask[0] | value[0];
    if let Some(high) = body.get_mut(at + 1) {
        *high = *high & !mask[1] | value[1];
    }
}

/// Returns the value of every register.
pub(super) fn unpack(body: &[u8]) -> [u8; REGISTERS] {
    let mut registers = [0; REGISTERS];
    for (four, &[a, b, c]) in registers.as_chunks_mut::<4>().0.iter_mut().zip(body.as_chunks::<3>().0) {
        let bits = u32::from_le_bytes([a, b, c, 0]);
        *four = (bits & 0x3f | bits << 2 & 0x3f00 | bits << 4 & 0x3f_0000 | bits << 6 & 0x3f00_0000)
            .to_le_bytes();
    }
    registers
}

/// Sets the value of every register.
pub(super) fn pack(registers: &[u8; REGISTERS], body: &mut [u8]) {
    for (three, &[a, b, c, d]) in body.as_chunks_mut::<3>().0.iter_mut().zip(registers.as_chunks::<4>().0) {
        *three = [a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_a_register_leaves_the_others_unchanged() {
        let mut body = vec![0; BYTES];
        let value = |index: usize| (index * 7 % 64) as u8;
        (0..REGISTERS).for_each(|index| set(&mut body, index, 63));
        (0..REGISTERS).rev().for_each(|index| set(&mut body, index, value(index)));
        assert!((0..REGISTERS).all(|index| get(&body, index) == value(index)));
    }

    #[test]
    fn whole_sketches_agree_with_single_registers() {
        let mut rng = quorate_keyspace::Rng::from_u64(1);
        let body: Vec<u8> = (0..BYTES).map(|_| rng.next_u64() as u8).collect();
        let registers = unpack(&body);
        assert!((0..REGISTERS).all(|index| registers[index] == get(&body, index)));
        let mut packed = vec![0xff; BYTES];
        pack(&registers, &mut packed);
        assert_eq!(packed, body);
    }
}
