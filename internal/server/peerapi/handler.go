package peerapi

import (
	"context"
	"log/slog"
	"net/http"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// Cluster is a running member's view of its cluster.
type Cluster interface {
	// Members lists the members. Members returns an error if this member does not currently have
	// the member list.
	Members(ctx context.Context) ([]state.Member, error)
	// PeerStatus describes the cluster to a starting member.
	PeerStatus(ctx context.Context) (*PeerStatus, error)
	// Replace readmits, on behalf of who, a member that the cluster has previously seen with a
	// different data directory. Replace returns the member's new ID and the member list. The ID is
	// 0 if there is no such member.
	Replace(ctx context.Context, who policy.Principal, name string, peerURLs []string) (uint64, []state.Member, error)
}

// handler serves members that have no log yet.
type handler struct {
	cluster uint64
	source  Cluster
	log     *slog.Logger
}

// NewHandler returns the peer HTTP handler for a member of the given cluster.
func NewHandler(cluster uint64, source Cluster, log *slog.Logger) http.Handler {
	h := &handler{cluster: cluster, source: source, log: log}
	mux := http.NewServeMux()
	mux.Handle("GET "+membersPath, serveToMembers(h, func(ctx context.Context) (MemberList, error) { return source.Members(ctx) }))
	mux.HandleFunc("POST "+replacePath, h.serveReplace)
	mux.Handle("GET "+peerStatusPath, serveToMembers(h, source.PeerStatus))
	return mux
}
