// Tests two Centrifuge servers that publish to a channel with history and recovery: see application.sh.
package main

import (
	"context"
	"log"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/centrifugal/centrifuge"
	client "github.com/centrifugal/centrifuge-go"

	. "rounds/checks"
)

const (
	channel         = "news"
	historyMessages = 100_000
	// With only one, the messages of two nodes rarely race.
	publishersPerServer  = 4
	messagesPerPublisher = 50
)

type subscriber struct {
	*client.Subscription
	// It grows when the server ends the subscription with `insufficient state`.
	subscriptions atomic.Int64
	mutex         sync.Mutex
	messages      []string
}

var messageCount atomic.Int64

func main() {
	servers := []*centrifuge.Node{startServer(os.Args[1]), startServer(os.Args[2])}
	subscriber := subscribe(servers[0])
	publishConcurrently(servers)
	subscriber.awaitHistory(servers[1])
	Check("subscriptions without a fault", subscriber.subscriptions.Load(), int64(1))

	Succeed(subscriber.Unsubscribe())
	Until("subscribers", func() any { return servers[0].Hub().NumSubscribers(channel) }, 0)
	publish(servers[1])
	Succeed(subscriber.Subscribe())
	subscriber.awaitHistory(servers[1])

	// A server can lose its connection in a failover. The subscriber then recovers from the history.
	DuringFailover(func() { publishConcurrently(servers) })
	subscriber.awaitHistory(servers[1])

	before := subscriber.subscriptions.Load()
	publishConcurrently(servers)
	subscriber.awaitHistory(servers[1])
	Check("subscriptions with the new leader", subscriber.subscriptions.Load(), before)
}

func startServer(url string) *centrifuge.Node {
	node := Must(centrifuge.New(centrifuge.Config{
		LogLevel:   centrifuge.LogLevelWarn,
		LogHandler: func(entry centrifuge.LogEntry) { log.Println(entry.Message, entry.Fields) },
	}))
	shard := Must(centrifuge.NewRedisShard(node, centrifuge.RedisShardConfig{Address: url}))
	config := centrifuge.RedisBrokerConfig{Shards: []*centrifuge.RedisShard{shard}}
	node.SetBroker(Must(centrifuge.NewRedisBroker(node, config)))
	node.OnConnecting(func(context.Context, centrifuge.ConnectEvent) (centrifuge.ConnectReply, error) {
		return centrifuge.ConnectReply{Credentials: &centrifuge.Credentials{UserID: "reader"}}, nil
	})
	node.OnConnect(func(connection *centrifuge.Client) {
		connection.OnSubscribe(func(_ centrifuge.SubscribeEvent, reply centrifuge.SubscribeCallback) {
			reply(centrifuge.SubscribeReply{Options: centrifuge.SubscribeOptions{EnableRecovery: true}}, nil)
		})
	})
	Succeed(node.Run())
	return node
}

func subscribe(server *centrifuge.Node) *subscriber {
	web := httptest.NewServer(centrifuge.NewWebsocketHandler(server, centrifuge.WebsocketConfig{}))
	connection := client.NewJsonClient("ws://"+web.Listener.Addr().String(), client.Config{})
	s := &subscriber{Subscription: Must(connection.NewSubscription(channel))}
	s.OnSubscribing(func(event client.SubscribingEvent) { log.Println("subscribing:", event.Reason) })
	s.OnSubscribed(func(event client.SubscribedEvent) {
		Check("the subscription is recovered", event.Recovered, s.subscriptions.Add(1) > 1)
	})
	s.OnPublication(func(event client.PublicationEvent) {
		s.mutex.Lock()
		defer s.mutex.Unlock()
		s.messages = append(s.messages, string(event.Data))
		Check("offset of a message", event.Offset, uint64(len(s.messages)))
	})
	Succeed(connection.Connect())
	Succeed(s.Subscribe())
	Until("subscriptions", func() any { return s.subscriptions.Load() }, int64(1))
	return s
}

// Waits until the subscriber has each message once, in the order of the history.
func (s *subscriber) awaitHistory(server *centrifuge.Node) {
	Until("received messages", func() any { return int64(len(s.received())) }, messageCount.Load())
	var history []string
	for _, message := range Must(server.History(channel, centrifuge.WithLimit(centrifuge.NoLimit))).Publications {
		history = append(history, string(message.Data))
	}
	Check("order of the messages", s.received(), history)
}

func (s *subscriber) received() []string {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return slices.Clone(s.messages)
}

func publishConcurrently(servers []*centrifuge.Node) {
	var publishers sync.WaitGroup
	for _, server := range slices.Repeat(servers, publishersPerServer) {
		publishers.Go(func() {
			for range messagesPerPublisher {
				publish(server)
			}
		})
	}
	publishers.Wait()
}

// An election can take longer than the timeout of Centrifuge. The idempotency key makes a retry safe.
func publish(server *centrifuge.Node) {
	message := strconv.FormatInt(messageCount.Add(1), 10)
	history := centrifuge.WithHistory(historyMessages, time.Hour)
	Until("error of a publication", func() any {
		_, err := server.Publish(channel, []byte(message), history, centrifuge.WithIdempotencyKey(message))
		return err
	}, nil)
}
