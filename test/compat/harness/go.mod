// This is the root module without its requirements; internal is a symbolic link.
//
// A module that builds another project's programs or tests replaces the root module with this
// directory in order to import testkit, testca and clustertest. With the real go.mod, that project
// would be built with Holdfast's versions of gRPC, etcd's client and Serf instead of its own.
module holdfast.dev/holdfast

go 1.27.0
