//go:build ignore

// Imports prints what protoc has to know of the .proto files that those of this directory import: one FileDescriptorSet, made
// of the Go packages in the versions of go.mod, so that no copy of those files is needed. `make generate` runs it.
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

	_ "go.etcd.io/etcd/api/v3/etcdserverpb" // registers its files and all that they import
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

// add appends the file called name to the set, after all that it imports.
func add(set *descriptorpb.FileDescriptorSet, name string) {
	if slices.ContainsFunc(set.File, func(f *descriptorpb.FileDescriptorProto) bool { return f.GetName() == name }) {
		return
	}
	registered, err := protoregistry.GlobalFiles.FindFileByPath(name)
	if err != nil { // etcd imports its files by their whole path, and registers them without it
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
