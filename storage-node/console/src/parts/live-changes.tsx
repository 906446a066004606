// A live list of changes in a table.

import { useEffect, useState } from 'preact/hooks';

import { api, type Schemas, unwrap } from '../api/client';
import { formatKey, type Item, type Key, keyOf, parseItems, preview } from '../api/items';
import { clock, shorten } from '../format';

/** A change as it is displayed. The full value is dropped, because there may be thousands of large ones. */
interface Change extends Pick<Schemas['Change'], 'partition' | 'revision' | 'time'> {
  event: string;
  key: Key;
  value: string;
}

const MAX_CHANGES = 100;
const EVENT_LABELS: Record<string, string> = { put: 'put', delete: 'deleted', expire: 'expired', clear: 'cleared' };

function parseChange(event: string, data: string): Change {
  const change = parseItems<Schemas['Change'] & { item?: Item }>(data);
  const { partition, revision, time, item } = change;
  return { partition, revision, time, event, key: keyOf(change), value: item ? preview(item) : '' };
}

/** Watches a table while the page is visible. The result stops the watch. */
function watch(table: string, keys: Record<string, string>, addChanges: (changes: Change[]) => void, setStatus: (status: string) => void): () => void {
  let events: EventSource | undefined;
  let resumeToken = '';
  let queue: Change[] = [];
  let ended = false;
  const flush = () => {
    if (!ended) addChanges(queue);
    queue = [];
  };
  const connect = (status: string) => {
    // If the connection breaks, the browser resumes by itself after the last event. It does not if the node rejected
    // the request, or if the user stopped loading the page.
    const query = new URLSearchParams({ ...keys, ...(resumeToken && { token: resumeToken }) });
    const source = new EventSource(`/api/v1/tables/${encodeURIComponent(table)}/watch?${query}`);
    events = source;
    source.onopen = () => setStatus(status);
    // The node may have deleted the changes after the token.
    const restart = () => {
      source.close();
      resumeToken = '';
      connect('Earlier changes were missed.');
    };
    source.onerror = () => {
      if (source.readyState !== EventSource.CLOSED) return setStatus('Connection lost. Reconnecting…');
      if (resumeToken) return restart();
      // The browser does not say why. If the session has ended, this request opens the login page.
      unwrap(api.GET('/api/v1/session')).catch(() => {});
      setStatus('Connection closed. To reconnect, switch live changes off and on again.');
    };
    source.addEventListener('progress', ({ lastEventId }) => void (resumeToken = lastEventId));
    for (const event of Object.keys(EVENT_LABELS))
      source.addEventListener(event, ({ data, lastEventId }) => {
        resumeToken = lastEventId;
        if (queue.length === 0) requestAnimationFrame(flush);
        queue = [parseChange(event, data), ...queue].slice(0, MAX_CHANGES);
      });
    source.addEventListener('problem', ({ data }) => {
      const { status, detail } = JSON.parse(data);
      if (status === 410 && resumeToken) return restart();
      setStatus(`${detail}.`);
      source.close();
    });
  };
  const update = () => {
    events?.close();
    if (!document.hidden) connect('');
  };
  update();
  document.addEventListener('visibilitychange', update);
  return () => {
    ended = true;
    events?.close();
    document.removeEventListener('visibilitychange', update);
  };
}

/** The changes of a range of keys, newest first. A pause keeps them on the screen while new ones are collected. */
export function LiveChanges({ table, keys, choose }: { table: string; keys: Record<string, string>; choose: (key: Key) => void }) {
  const [changes, setChanges] = useState<Change[]>([]);
  const [held, setHeld] = useState<Change[] | null>(null);
  const [status, setStatus] = useState('Connecting…');
  const query = JSON.stringify(keys);
  useEffect(() => {
    setChanges([]);
    setHeld(null);
    return watch(table, keys, (added) => setChanges((before) => [...added, ...before].slice(0, MAX_CHANGES)), setStatus);
  }, [table, query]);
  const shown = held ?? changes;
  return (
    <div class="live-changes">
      <button type="button" onClick={() => setHeld(held ? null : changes)}>
        {held ? 'Resume' : 'Pause'}
      </button>
      <section aria-label="Changes" tabIndex={0}>
        {(status || !shown.length) && <p class="quiet">{status || 'No changes yet.'}</p>}
        <ol>
          {shown.map(({ partition, revision, time, event, key, value }) => (
            <li key={`${partition}-${revision}-${JSON.stringify(key)}`}>
              <time>{clock(time)}</time> {EVENT_LABELS[event]}{' '}
              {event !== 'clear' && (
                <button type="button" class="link key" onClick={() => choose(key)}>
                  {shorten(formatKey(key))}
                </button>
              )}{' '}
              {value && <span class="value">{value}</span>}
            </li>
          ))}
        </ol>
      </section>
    </div>
  );
}
