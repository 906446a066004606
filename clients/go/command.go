package trilith

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"trilith.dev/client/internal/wire"
)

// Command runs a Redis command on keys, or a script, atomically. Like every write it is applied
// once, even if it is sent several times. Arguments are strings, byte slices, integers or float64.
//
// The reply has one of these types:
//
//	nil             null
//	[]byte          a bulk string
//	string          a simple string, such as "OK"
//	int64           an integer
//	float64         a score
//	bool            a boolean
//	[]any           an array or a set
//	map[string]any  a map
//
// An error of the command is [ErrCommand]. Scripts can also return an [*Error] as an element, and a
// map whose keys are not strings, which becomes an array of pairs.
func (t *Table) Command(ctx context.Context, name string, arguments ...any) (any, error) {
	request := &wire.CommandRequest{Table: t.name, Arguments: [][]byte{[]byte(name)}, Sequence: &wire.Sequence{}}
	for _, argument := range arguments {
		encoded, err := encodeArgument(argument)
		if err != nil {
			return nil, invalidOption(err)
		}
		request.Arguments = append(request.Arguments, encoded)
	}
	response := &wire.CommandResponse{}
	err := t.unary(ctx, guessKey(request.Arguments), "KV/Command", request, request.Sequence, response)
	if err != nil {
		return nil, err
	}
	reply := replyOf(response.GetReply())
	if err, isError := reply.(*Error); isError {
		return nil, err
	}
	return reply, nil
}

func encodeArgument(argument any) ([]byte, error) {
	switch argument := argument.(type) {
	case []byte:
		return argument, nil
	case string:
		return []byte(argument), nil
	case int, int8, int16, int32, int64, uint, uint8, uint16, uint32, uint64:
		return fmt.Append(nil, argument), nil
	case float64:
		return strconv.AppendFloat(nil, argument, 'f', -1, 64), nil
	default:
		return nil, fmt.Errorf("an argument must be a string, []byte, an integer or float64, not %T", argument)
	}
}

// guessKey returns the first key of most commands. After a wrong guess the node forwards the command.
func guessKey(arguments [][]byte) string {
	position := 1
	if strings.HasPrefix(strings.ToLower(string(arguments[0])), "eval") {
		position = 3
	}
	if position >= len(arguments) {
		return ""
	}
	return string(arguments[position])
}

func replyOf(reply *wire.Reply) any {
	switch kind := reply.GetKind().(type) {
	case *wire.Reply_Data:
		return kind.Data
	case *wire.Reply_Status:
		return kind.Status
	case *wire.Reply_Integer:
		return kind.Integer
	case *wire.Reply_Number:
		return kind.Number
	case *wire.Reply_Boolean:
		return kind.Boolean
	case *wire.Reply_Array:
		elements := make([]any, len(kind.Array.GetElements()))
		for index, element := range kind.Array.GetElements() {
			elements[index] = replyOf(element)
		}
		return elements
	case *wire.Reply_Map:
		return mapOf(kind.Map.GetPairs())
	case *wire.Reply_Error:
		code, _, _ := strings.Cut(kind.Error, " ")
		return &Error{Kind: ErrCommand, Message: kind.Error, Code: code}
	default:
		return nil
	}
}

func mapOf(pairs []*wire.ReplyPair) any {
	fields := make(map[string]any, len(pairs))
	for _, pair := range pairs {
		key, isString := pair.GetKey().GetKind().(*wire.Reply_Data)
		if !isString {
			return pairsOf(pairs)
		}
		fields[string(key.Data)] = replyOf(pair.GetValue())
	}
	return fields
}

func pairsOf(pairs []*wire.ReplyPair) []any {
	converted := make([]any, len(pairs))
	for index, pair := range pairs {
		converted[index] = []any{replyOf(pair.GetKey()), replyOf(pair.GetValue())}
	}
	return converted
}
