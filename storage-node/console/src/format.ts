// Formats numbers, sizes, durations and times.

const whole = new Intl.NumberFormat('en');
const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];

export function count(number: number, one: string, many = `${one}s`): string {
  return `${whole.format(number)} ${number === 1 ? one : many}`;
}

/** Two digits, or more for numbers over 100. */
function short(number: number): string {
  return number < 9.95 && number > 0 ? number.toFixed(1).replace(/\.0$/, '') : whole.format(Math.round(number));
}

/** A small amount, such as cores or a mean number of requests. */
export function decimal(number: number): string {
  return number < 1 ? String(Number(number.toFixed(2))) : short(number);
}

export function bytes(number: number): string {
  const step = number < 1 ? 0 : Math.min(units.length - 1, Math.floor(Math.log2(number) / 10));
  return `${short(number / 2 ** (10 * step))} ${units[step]}`;
}

export function time(seconds: number): string {
  if (seconds === 0) return '0 s';
  if (seconds < 0.9995) return `${short(seconds * 1000)} ms`;
  if (seconds < 100) return `${short(seconds)} s`;
  if (seconds < 6_000) return `${Math.round(seconds / 60)} min`;
  if (seconds < 360_000) return `${Math.round(seconds / 3_600)} h`;
  return `${Math.round(seconds / 86_400)} days`;
}

export function percent(share: number): string {
  return `${Math.round(100 * share)} %`;
}

export function rate(perSecond: number): string {
  return `${short(perSecond)}/s`;
}

/** A point in time: today without the date. */
export function clock(ms: number): string {
  const date = new Date(ms);
  const isToday = date.toDateString() === new Date().toDateString();
  const day = isToday ? {} : ({ month: 'short', day: 'numeric' } as const);
  return date.toLocaleString(undefined, { ...day, hour: '2-digit', minute: '2-digit', second: '2-digit', hourCycle: 'h23' });
}

/** Begins a message with a capital letter, unless it begins with the name of a node or table. */
export function sentence(message: string, names: string[] = []): string {
  // An identifier, such as slow_operation, is also kept.
  const isKept = !/^[a-z]+\b/.test(message) || names.some((name) => message.startsWith(name));
  return isKept ? message : message.charAt(0).toUpperCase() + message.slice(1);
}

/** Cuts a long text in the middle, so that similar keys stay distinguishable. */
export function shorten(text: string, length = 60): string {
  const end = Math.floor(length / 3);
  return text.length > length ? `${text.slice(0, length - end)}…${text.slice(-end)}` : text;
}
