import preact from '@preact/preset-vite';
import { defineConfig } from 'vite';

// File names without a hash, because the node embeds the files by name.
const names = { entryFileNames: 'console.js', chunkFileNames: '[name].js', assetFileNames: 'console[extname]' };

export default defineConfig({
  base: '/console/',
  plugins: [preact()],
  build: { rollupOptions: { output: { ...names, codeSplitting: false } }, modulePreload: false, emptyOutDir: false },
  // For `npm run dev` while `make run` is running.
  server: { proxy: { '/api': process.env.TRILITH_HTTP ?? 'http://127.0.0.1:7402' } },
});
