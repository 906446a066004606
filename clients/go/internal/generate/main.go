// Command generate writes the Go code of the messages that the client uses. See generate.sh.
//
//	generate DESCRIPTORS PROTOC-GEN-GO FOLDER
package main

import (
	"bytes"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"
)

const goPackage = "trilith.dev/client/internal/wire"

// A program panics if it registers a name twice. With private names, it can use both the client and
// its own stubs. The names of messages are not sent, except in the details of a status.
var privateNames = strings.NewReplacer("trilith.v1", "trilith.client.wire", "trilith/v1/", "trilith/client/wire/")

func main() {
	log.SetFlags(0)
	descriptors, plugin, folder := os.Args[1], os.Args[2], os.Args[3]
	set := &descriptorpb.FileDescriptorSet{}
	check(proto.Unmarshal(must(os.ReadFile(descriptors)), set))
	check(prototext.Unmarshal([]byte(privateNames.Replace(string(must(prototext.Marshal(set))))), set))
	request := &pluginpb.CodeGeneratorRequest{ProtoFile: set.File}
	for _, file := range set.File {
		file.Service = nil
		file.Options = &descriptorpb.FileOptions{GoPackage: new(goPackage)}
		if filepath.Base(file.GetName()) == "admin.proto" {
			keepOnly(file, "MapRequest", "MapResponse", "CreateTableRequest", "CreateTableResponse",
				"AlterTableRequest", "AlterTableResponse", "DropTableRequest", "DropTableResponse",
				"ListTablesRequest", "ListTablesResponse")
		}
		request.FileToGenerate = append(request.FileToGenerate, file.GetName())
	}

	command := exec.Command(plugin)
	command.Stdin, command.Stderr = bytes.NewReader(must(proto.Marshal(request))), os.Stderr
	response := &pluginpb.CodeGeneratorResponse{}
	check(proto.Unmarshal(must(command.Output()), response))
	if response.Error != nil {
		log.Fatal(response.GetError())
	}
	for _, file := range response.File {
		path := filepath.Join(folder, filepath.Base(file.GetName()))
		check(os.WriteFile(path, []byte(file.GetContent()), 0o644))
	}
}

// keepOnly removes all messages and enums of a file that the messages with these names do not need.
func keepOnly(file *descriptorpb.FileDescriptorProto, names ...string) {
	for index := 0; index < len(names); index++ {
		for _, message := range file.MessageType {
			if message.GetName() != names[index] {
				continue
			}
			for _, field := range message.Field {
				name := strings.TrimPrefix(field.GetTypeName(), "."+file.GetPackage()+".")
				if name != "" && !slices.Contains(names, name) {
					names = append(names, name)
				}
			}
		}
	}
	file.MessageType = slices.DeleteFunc(file.MessageType, func(message *descriptorpb.DescriptorProto) bool {
		return !slices.Contains(names, message.GetName())
	})
	file.EnumType = slices.DeleteFunc(file.EnumType, func(enum *descriptorpb.EnumDescriptorProto) bool {
		return !slices.Contains(names, enum.GetName())
	})
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
