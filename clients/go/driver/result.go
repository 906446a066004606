package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"

	trilith "trilith.dev/client"
)

var contents = map[trilith.Content]string{
	trilith.Bytes: "bytes", trilith.Text: "text", trilith.JSON: "json", trilith.Hash: "hash",
	trilith.List: "list", trilith.Set: "set", trilith.SortedSet: "sorted_set", trilith.Stream: "stream",
}

var eventKinds = map[trilith.EventKind]string{
	trilith.EventPut: "put", trilith.EventDelete: "delete", trilith.EventExpire: "expire",
	trilith.EventClear: "clear", trilith.EventItem: "item",
	trilith.EventItemsSent: "synced", trilith.EventRestart: "restart",
}

// outcome is the answer for a result or an error.
func outcome(result any, err error) object {
	if err == nil {
		return object{"ok": result}
	}
	answer := object{"error": "Internal", "message": err.Error()}
	var failed *trilith.Error
	switch {
	case errors.As(err, &failed):
		answer["error"], answer["code"] = failed.Kind, failed.Code
	case errors.Is(err, context.Canceled):
		answer["error"] = "Cancelled"
	case errors.Is(err, errUnsupported):
		answer["error"] = "Unsupported"
	}
	return answer
}

func resultsOf(operations []operation, results []trilith.Result) []object {
	answers := make([]object, len(results))
	for index, result := range results {
		var value any
		switch operations[index].Op {
		case "get":
			value = itemOf(result.Item)
		case "add":
			value = object{"applied": result.OK, "number": result.Number, "version": result.Version}
		case "put", "patch":
			value = object{"applied": result.OK, "version": result.Version}
		case "delete":
			value = object{"deleted": result.OK, "version": result.Version}
		default:
			value = result.OK
		}
		answers[index] = outcome(value, result.Err)
	}
	return answers
}

func replyOf(reply any) any {
	elements := []any{}
	switch reply := reply.(type) {
	case []byte:
		return text(reply)
	case string:
		return object{"status": reply}
	case int64:
		return object{"integer": fmt.Sprint(reply)}
	case float64:
		return object{"number": fmt.Sprint(reply)}
	case *trilith.Error:
		return object{"error": reply.Message}
	case []any:
		for _, element := range reply {
			elements = append(elements, replyOf(element))
		}
	case map[string]any:
		for _, key := range slices.Sorted(maps.Keys(reply)) {
			elements = append(elements, []any{text(key), replyOf(reply[key])})
		}
	default:
		return reply
	}
	return elements
}

func itemOf(item *trilith.Item) object {
	if item == nil {
		return nil
	}
	shown := object{"value": text(item.Value), "version": item.Version}
	if item.TTL > 0 {
		shown["ttl_ms"] = item.TTL.Milliseconds()
	}
	return shown
}

func collect(items iter.Seq2[*trilith.Item, error]) (any, error) {
	collected := []object{}
	for item, err := range items {
		if err != nil {
			return nil, err
		}
		collected = append(collected, listedItemOf(item))
	}
	return collected, nil
}

func pageOf(page trilith.Page, err error) (any, error) {
	items := []object{}
	for _, item := range page.Items {
		items = append(items, listedItemOf(item))
	}
	return object{"items": items, "cursor": text(page.Cursor)}, err
}

func listedItemOf(item *trilith.Item) object {
	return withValue(object{"key": text(item.Key), "version": item.Version}, item)
}

func withValue(shown object, item *trilith.Item) object {
	if item != nil {
		shown["value"], shown["content"], shown["size"] = text(item.Value), contents[item.Content], item.Size
	}
	return shown
}

func eventOf(event *trilith.Event) object {
	shown := object{"kind": eventKinds[event.Kind]}
	switch event.Kind {
	case trilith.EventItemsSent, trilith.EventRestart:
	case trilith.EventClear:
		shown["first_slot"], shown["last_slot"] = event.FirstSlot, event.LastSlot
	default:
		shown["key"], shown["revision"] = text(event.Key), event.Revision
	}
	if event.Before != nil {
		shown["before"] = text(event.Before.Value)
	}
	return withValue(shown, event.Item)
}

func leaderOf(leader *trilith.Leader) object {
	if leader == nil {
		return nil
	}
	return object{"value": text(leader.Value), "token": leader.Token}
}

// describe returns the name of an error and its fields.
func describe(err error) object {
	var failed *trilith.Error
	if !errors.As(err, &failed) {
		panic(err)
	}
	fields := object{"error": failed.Kind, "operation": failed.Operation}
	if failed.Reason != "" {
		fields["reason"] = failed.Reason
	}
	switch failed.Kind {
	case trilith.ErrUnknownTable:
		fields["table"] = failed.Table
	case trilith.ErrUniqueViolation:
		fields["index"], fields["key"] = failed.Index, text(failed.Key)
	case trilith.ErrOverLimit:
		fields["what"], fields["limit"], fields["actual"] = failed.What, failed.Limit, failed.Actual
	case trilith.ErrCompacted:
		fields["partition"] = failed.Partition
		fields["requested"], fields["oldest"] = failed.Requested, failed.Oldest
	}
	return fields
}
