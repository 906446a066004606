// The beginning of a value that is not edited, and a button to download all of it.

import { bytesIn, type Content, fromBase64, hexDump } from '../api/items';
import { bytes } from '../format';

export const PREVIEW_LENGTH = 4 << 10;

export function ValuePreview({ content: { kind, text }, label, fileName }: { content: Content; label: string; fileName: string }) {
  const download = () => {
    const link = document.createElement('a');
    link.href = URL.createObjectURL(new Blob([kind === 'bytes' ? fromBase64(text) : text]));
    link.download = fileName.replaceAll(/[^\w.-]/g, '_');
    link.click();
    URL.revokeObjectURL(link.href);
  };
  return (
    <>
      <p>
        {label} ({bytes(kind === 'bytes' ? bytesIn(text) : new Blob([text]).size)}). Preview:
      </p>
      {kind === 'bytes' ? <pre class="preview">{hexDump(text, PREVIEW_LENGTH)}</pre> : <pre>{text.slice(0, PREVIEW_LENGTH)}</pre>}
      <button type="button" onClick={download}>
        Download
      </button>
    </>
  );
}
