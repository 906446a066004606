package trilith

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"trilith.dev/client/internal/wire"
)

const (
	// How long the map is used, and how long at least after it was found to be out of date.
	mapMaxAge = 30 * time.Second
	mapMinAge = time.Second
	// How long fetching the map may delay a call.
	mapTimeout = time.Second
	// The table whose name may be left out.
	defaultTableName = "default"
)

// partitionMap maps keys to the leaders of their partitions. It is only a hint: every node serves
// every request.
type partitionMap struct {
	cluster  []byte
	revision uint64
	// The addresses of all nodes.
	nodes []string
	// For each table, the address of the leader of each bucket. Empty: it is unknown.
	leaders map[string][]string
}

func newPartitionMap(response *wire.MapResponse) *partitionMap {
	m := &partitionMap{
		cluster:  response.GetCluster(),
		revision: response.GetRevision(),
		leaders:  map[string][]string{},
	}
	addresses := map[string]string{}
	for _, node := range response.GetNodes() {
		address := node.GetAddresses().GetGrpc()
		if address != "" && node.GetState() != wire.NodeState_NODE_STATE_REMOVED {
			addresses[string(node.GetNode())] = address
			m.nodes = append(m.nodes, address)
		}
	}
	tables := map[uint32][]string{}
	for _, table := range response.GetTables() {
		if buckets := table.GetBuckets(); buckets > 0 && buckets <= slots {
			tables[table.GetTable()] = make([]string, buckets)
			m.leaders[table.GetName()] = tables[table.GetTable()]
		}
	}
	for _, partition := range response.GetPartitions() {
		leaders := tables[partition.GetTable()]
		for bucket := partition.GetFirstBucket(); bucket <= partition.GetLastBucket(); bucket++ {
			if int(bucket) >= len(leaders) {
				break
			}
			leaders[bucket] = addresses[string(partition.GetLeader())]
		}
	}
	return m
}

// leaderOf returns the address of a key's leader. Empty: it is unknown.
func (m *partitionMap) leaderOf(table, key string) string {
	if table == "" {
		table = defaultTableName
	}
	leaders := m.leaders[table]
	if len(leaders) == 0 {
		return ""
	}
	return leaders[int(Slot(key))*len(leaders)/slots]
}

// mapCache has the last map that a node has returned.
type mapCache struct {
	mutex   sync.Mutex
	current *partitionMap
	// When the map was last requested.
	fetched time.Time
	// A response or its absence has shown that the map is out of date.
	expired bool
	// Closed when the running request ends. Nil: there is none.
	fetching chan struct{}
}

func (m *mapCache) expire() {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	m.expired = true
}

func (m *mapCache) get() *partitionMap {
	m.mutex.Lock()
	defer m.mutex.Unlock()
	return m.current
}

// freshMap returns the map, and requests it first if it is too old. Calls at the same time share one
// request. If it fails, they continue with the previous map.
func (c *core) freshMap(ctx context.Context, timeout time.Duration) *partitionMap {
	m := &c.maps
	if !c.options.useMap {
		return m.get()
	}
	m.mutex.Lock()
	age, isFirst := time.Since(m.fetched), m.fetched.IsZero()
	isFresh := !isFirst && age < mapMaxAge && (!m.expired || age < mapMinAge)
	current, fetching := m.current, m.fetching
	if !isFresh && fetching == nil {
		m.fetching, m.fetched, m.expired = make(chan struct{}), time.Now(), false
		m.mutex.Unlock()
		c.fetchMap(ctx, timeout)
		return m.get()
	}
	m.mutex.Unlock()
	if fetching == nil || len(current.nodes) > 0 {
		return current
	}
	select {
	case <-fetching:
	case <-ctx.Done():
	}
	return m.get()
}

func (c *core) fetchMap(ctx context.Context, timeout time.Duration) {
	response := &wire.MapResponse{}
	failure := c.readOne(ctx, c.anyNode(""), "Admin/Map", &wire.MapRequest{}, response, timeout)
	if failure != nil && failure.isWithoutResult() {
		c.connections.suspect(failure.connection, ctx.Err() != nil)
	}
	m := &c.maps
	m.mutex.Lock()
	defer m.mutex.Unlock()
	close(m.fetching)
	m.fetching = nil
	if failure != nil {
		m.expired = failure.isWithoutResult()
		return
	}
	isSameCluster := bytes.Equal(m.current.cluster, response.GetCluster())
	if len(m.current.cluster) == 0 || isSameCluster && m.current.revision <= response.GetRevision() {
		m.current = newPartitionMap(response)
	}
}

// anyNode returns the address of any node except one. Nodes that did not respond are the last
// choice.
func (c *core) anyNode(except string) string {
	all := c.maps.get().nodes
	if !slices.ContainsFunc(all, func(address string) bool { return !c.connections.isSuspect(address) }) {
		// The nodes' own addresses may be unreachable from here, unlike the given endpoints.
		all = slices.Concat(all, c.endpoints)
	}
	reachable := slices.DeleteFunc(slices.Clone(all), func(address string) bool {
		return address == except || c.connections.isSuspect(address)
	})
	if len(reachable) == 0 {
		reachable = all
	}
	return reachable[rand.IntN(len(reachable))]
}
