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

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"
)

const (
	adminFile = "trilith/v1/admin.proto"
	goPackage = "trilith.dev/client/internal/wire"
)

func main() {
	log.SetFlags(0)
	descriptors, plugin, folder := os.Args[1], os.Args[2], os.Args[3]
	set := &descriptorpb.FileDescriptorSet{}
	check(proto.Unmarshal(must(os.ReadFile(descriptors)), set))
	request := &pluginpb.CodeGeneratorRequest{ProtoFile: set.File}
	parameters := []string{"module=" + goPackage}
	for _, file := range set.File {
		file.Service = nil
		if file.GetName() == adminFile {
			keepOnly(file, "MapRequest", "MapResponse", "CreateTableRequest", "CreateTableResponse",
				"AlterTableRequest", "AlterTableResponse", "DropTableRequest", "DropTableResponse",
				"ListTablesRequest", "ListTablesResponse")
		}
		request.FileToGenerate = append(request.FileToGenerate, file.GetName())
		parameters = append(parameters, "M"+file.GetName()+"="+goPackage)
	}
	request.Parameter = proto.String(strings.Join(parameters, ","))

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
