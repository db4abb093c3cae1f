package peerapi

import (
	"context"
	"log/slog"
	"net/http"

	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

// Cluster is what a running member knows of its cluster.
type Cluster interface {
	// Members lists the members. An error means that this member does not know them now.
	Members(ctx context.Context) ([]state.Member, error)
	// Standing describes the cluster for a member that starts.
	Standing(ctx context.Context) (*Standing, error)
	// Replace takes a member in anew, for who, if the cluster has met it with another data directory. It returns its new id and all members;
	// the id is 0 if there is no such member.
	Replace(ctx context.Context, who policy.Principal, name string, peerURLs []string) (uint64, []state.Member, error)
}

// handler answers members that have no log yet.
type handler struct {
	cluster uint64
	asked   Cluster
	log     *slog.Logger
}

// NewHandler returns the handler of a member of the cluster with this id.
func NewHandler(cluster uint64, asked Cluster, log *slog.Logger) http.Handler {
	h := &handler{cluster: cluster, asked: asked, log: log}
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+membersPath, h.serveMembers)
	mux.HandleFunc("POST "+replacePath, h.serveReplace)
	mux.Handle("GET "+standingPath, h.serveStanding(asked.Standing))
	return mux
}
