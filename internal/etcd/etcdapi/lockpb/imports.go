//go:build ignore

// Imports prints a FileDescriptorSet for protoc that describes the files imported by the .proto
// files in this directory. The set is built from the Go packages at the versions in go.mod, so the
// imported files do not need to be vendored. `make generate` runs this program.
package main

import (
	"log"
	"os"
	"path"
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	_ "go.etcd.io/etcd/api/v3/etcdserverpb" // registers its .proto files and their imports
)

func main() {
	set := new(descriptorpb.FileDescriptorSet)
	for _, name := range []string{"etcd/api/etcdserverpb/rpc.proto", "etcd/api/mvccpb/kv.proto", "google/api/annotations.proto"} {
		add(set, name)
	}
	b, err := proto.Marshal(set)
	if err != nil {
		log.Fatal(err)
	}
	if _, err := os.Stdout.Write(b); err != nil {
		log.Fatal(err)
	}
}

// add appends the named file to the set, after its imports.
func add(set *descriptorpb.FileDescriptorSet, name string) {
	if slices.ContainsFunc(set.File, func(f *descriptorpb.FileDescriptorProto) bool { return f.GetName() == name }) {
		return
	}
	registered, err := protoregistry.GlobalFiles.FindFileByPath(name)
	if err != nil { // etcd imports its files by full path but registers them without the path
		registered, err = protoregistry.GlobalFiles.FindFileByPath(path.Base(name))
	}
	if err != nil {
		log.Fatalf("%s: %v", name, err)
	}
	f := protodesc.ToFileDescriptorProto(registered)
	f.Name = proto.String(name)
	for _, im := range f.Dependency {
		add(set, im)
	}
	set.File = append(set.File, f)
}
