// The web console. Each view has its own URL under /console.

import { render } from 'preact';
import { useState } from 'preact/hooks';
import { Link, Route, Router, Switch, useLocation } from 'wouter-preact';
import { useSearch } from 'wouter-preact/use-browser-location';

import { ClusterProvider, Connection, useHealth, useMay, useStatus } from './parts/cluster';
import { Palette, useShortcuts } from './parts/palette';
import { SeverityLabel } from './parts/problems';
import { Login, User, useSession } from './parts/session';
import { Backups } from './views/backups';
import { Events } from './views/events';
import { NodeView } from './views/node';
import { Nodes } from './views/nodes';
import { Overview } from './views/overview';
import { Partitions } from './views/partitions';
import { Rebalancing } from './views/rebalancing';
import { Settings } from './views/settings';
import { Slow } from './views/slow';
import { Table } from './views/table';
import { Tables } from './views/tables';
import { Top } from './views/top';
import './style.css';

/** The views in the menu. On a phone, only those that are `frequent` have a place. */
const MENU = [
  { to: '/', name: 'Overview', frequent: true },
  { to: '/top', name: 'Top', frequent: true },
  { to: '/events', name: 'Events', frequent: true },
  { to: '/slow', name: 'Slow operations' },
  { to: '/partitions', name: 'Partitions' },
  { to: '/tables', name: 'Tables', frequent: true },
  { to: '/nodes', name: 'Nodes', frequent: true },
  { to: '/rebalancing', name: 'Rebalancing' },
  { to: '/backups', name: 'Backups', right: 'admin' as const },
  { to: '/settings', name: 'Settings' },
];

/** The router decodes the query before it parses it. The key `a%40b` would then select the key `a@b`. */
const useEncodedSearch = () => useSearch().replaceAll('%', '%25');

function Console() {
  const { session, login, setLogin, loggedIn } = useSession();
  if (login !== 'hidden') {
    return (
      <main class="login">
        <Login loggedIn={loggedIn} cancel={login === 'chosen' ? () => setLogin('hidden') : undefined} />
      </main>
    );
  }
  return (
    <Router base="/console" searchHook={useEncodedSearch}>
      <ClusterProvider session={session}>
        <Shell user={session && <User session={session} openLogin={() => setLogin('chosen')} />} />
      </ClusterProvider>
    </Router>
  );
}

function Shell({ user }: { user: preact.ComponentChildren }) {
  const may = useMay();
  const [isSearching, setIsSearching] = useState(false);
  useShortcuts(() => setIsSearching(true));
  const views = MENU.filter(({ right }) => !right || may(right));
  return (
    <>
      <a class="skip" href="#view">
        Skip to content
      </a>
      <header>
        <strong class="brand">Trilith</strong>
        <Health />
        <Connection />
        <div class="tools">
          <button type="button" class="search" aria-keyshortcuts="Control+K" onClick={() => setIsSearching(true)}>
            Go to… <kbd>Ctrl K</kbd>
          </button>
          {user}
        </div>
      </header>
      <nav class="menu" aria-label="Views">
        {views.map(({ to, name, frequent }) => (
          <MenuLink key={to} to={to} name={name} frequent={frequent === true} />
        ))}
        <a href="/api/v1/docs">REST API</a>
        <button type="button" class="more" onClick={() => setIsSearching(true)}>
          More
        </button>
      </nav>
      <main id="view" tabIndex={-1}>
        <Switch>
          <Route path="/" component={Overview} />
          <Route path="/top" component={Top} />
          <Route path="/events" component={Events} />
          <Route path="/slow" component={Slow} />
          <Route path="/partitions" component={Partitions} />
          <Route path="/nodes" component={Nodes} />
          <Route path="/nodes/:node">{({ node }) => <NodeView name={decodeURIComponent(node)} />}</Route>
          <Route path="/tables" component={Tables} />
          <Route path="/tables/:table/:tab?">{({ table, tab }) => <Table name={decodeURIComponent(table)} tab={tab ?? ''} />}</Route>
          <Route path="/rebalancing" component={Rebalancing} />
          <Route path="/backups" component={Backups} />
          <Route path="/settings" component={Settings} />
          <Route>
            <h1>Page not found</h1>
            <p>
              Go to the <Link href="/">overview</Link>.
            </p>
          </Route>
        </Switch>
      </main>
      {isSearching && <Palette views={views} close={() => setIsSearching(false)} />}
    </>
  );
}

/** The state of the cluster, on every view. */
function Health() {
  const health = useHealth();
  if (!useStatus().value) return null;
  return (
    <Link href="/" class={`pill ${health}`}>
      <SeverityLabel severity={health} />
    </Link>
  );
}

function MenuLink({ to, name, frequent }: { to: string; name: string; frequent: boolean }) {
  const [location] = useLocation();
  const current = to === '/' ? location === '/' : location.startsWith(to);
  return (
    <Link href={to} class={frequent ? 'frequent' : ''} aria-current={current ? 'page' : undefined}>
      {name}
    </Link>
  );
}

const root = document.getElementById('console');
if (root) render(<Console />, root);
