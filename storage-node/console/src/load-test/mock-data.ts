// Generates realistic items. The same seed always gives the same items.

type Random = (below: number) => number;

/** A seeded random number generator (mulberry32, which is in the public domain). */
function seededRandom(seed: number): Random {
  let state = seed >>> 0;
  return (below) => {
    state = (state + 0x6d2b79f5) >>> 0;
    let mixed = Math.imul(state ^ (state >>> 15), state | 1);
    mixed ^= mixed + Math.imul(mixed ^ (mixed >>> 7), mixed | 61);
    return Math.floor((((mixed ^ (mixed >>> 14)) >>> 0) / 2 ** 32) * below);
  };
}

const firstNames = ['Ada', 'Ben', 'Chiara', 'Dilan', 'Emma', 'Farid', 'Grace', 'Hugo', 'Ines', 'Jonas', 'Kim', 'Lena', 'Mateo', 'Nora', 'Omar', 'Paula'];
const lastNames = ['Abara', 'Berg', 'Costa', 'Dubois', 'Eriksen', 'Fischer', 'Garcia', 'Haas', 'Ito', 'Jensen', 'Kaya', 'Lopez', 'Maier', 'Novak', 'Okafor', 'Petrov'];
const cities = ['Graz', 'Porto', 'Nairobi', 'Osaka', 'Lima', 'Toronto', 'Pune', 'Tampere', 'Lyon', 'Izmir'];
const products = ['lamp', 'chair', 'kettle', 'notebook', 'backpack', 'clock', 'blanket', 'radio', 'mug', 'mirror'];
const adjectives = ['red', 'small', 'folding', 'wooden', 'steel', 'quiet', 'round', 'light', 'vintage', 'green'];
const states = ['placed', 'paid', 'packed', 'sent', 'delivered'];

const pick = (random: Random, list: string[]) => list[random(list.length)] ?? '';
const date = (random: Random, from: number, days: number) => new Date(from + random(days) * 86_400_000).toISOString().slice(0, 10);

const generators = {
  people: (random: Random, number: number) => {
    const name = `${pick(random, firstNames)} ${pick(random, lastNames)}`;
    return {
      name,
      email: `${name.toLowerCase().replace(' ', '.')}.${number}@example.com`,
      city: pick(random, cities),
      born: date(random, Date.UTC(1950, 0), 20_000),
    };
  },
  products: (random: Random, number: number) => ({
    title: `${pick(random, adjectives)} ${pick(random, products)}`,
    sku: `T-${String(number).padStart(6, '0')}`,
    price: (random(20_000) + 199) / 100,
    stock: random(500),
  }),
  orders: (random: Random) => ({
    customer: `${pick(random, firstNames)} ${pick(random, lastNames)}`,
    placed: date(random, Date.UTC(2026, 0), 360),
    state: pick(random, states),
    lines: Array.from({ length: 1 + random(4) }, () => ({ title: `${pick(random, adjectives)} ${pick(random, products)}`, count: 1 + random(3) })),
  }),
};

export type DataSet = keyof typeof generators;
export const dataSets = Object.keys(generators) as DataSet[];

/** Generates `count` items, starting with number `from`. A note pads each value to at least `bytes` bytes. */
export function generateItems(dataSet: DataSet, seed: number, from: number, count: number, bytes: number): Record<string, object> {
  const items: Record<string, object> = {};
  for (let number = from; number < from + count; number++) {
    const value = generators[dataSet](seededRandom(seed * 1_000_003 + number), number);
    const missing = bytes - JSON.stringify(value).length - '"note":"",'.length;
    items[`${dataSet}/${String(number).padStart(8, '0')}`] = missing > 0 ? { ...value, note: '·'.repeat(missing / 2) } : value;
  }
  return items;
}
