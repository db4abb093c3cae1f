package etcdapi

import (
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"holdfast.dev/holdfast/internal/etcd/etcdapi/lockpb"
)

// allServices lists the services for gRPC and for the gateway.
func (a *API) allServices() []service {
	return []service{
		{a.kvServiceDesc(), a},
		{a.watchServiceDesc(), a},
		{a.leaseServiceDesc(), leaseServer{API: a}},
		{&pb.Cluster_ServiceDesc, clusterServer{API: a}},
		{&pb.Auth_ServiceDesc, authServer{API: a}},
		{&pb.Maintenance_ServiceDesc, maintenanceServer{API: a}},
		{&lockpb.Election_ServiceDesc, electionServer{API: a}},
		{&lockpb.Lock_ServiceDesc, lockServer{API: a}},
		{&healthpb.Health_ServiceDesc, a.health},
	}
}
