package peerapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
)

const membersPath = "/members" // as in etcd

// peerMember is one element of the response to GET /members on a peer URL, in etcd's format.
type peerMember struct {
	ID         string   `json:"id"` // a decimal string, because JSON numbers lose precision
	Name       string   `json:"name"`
	PeerURLs   []string `json:"peerURLs"`
	ClientURLs []string `json:"clientURLs"`
	IsLearner  bool     `json:"isLearner,omitempty"`
}

const clusterHeader = "X-Etcd-Cluster-ID"

func peerMembers(members []state.Member) []peerMember {
	list := make([]peerMember, len(members))
	for i, m := range members {
		list[i] = peerMember{ID: strconv.FormatUint(m.ID, 10), Name: m.Name, PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs, IsLearner: m.Learner}
	}
	return list
}

// ErrEtcd means that the peer is etcd, which encodes IDs as JSON numbers rather than strings.
var ErrEtcd = errors.New("the peer is etcd")

// Members asks a running member for its cluster ID and member list.
func (d Dialer) Members(ctx context.Context, u url.URL) (cluster uint64, members []state.Member, err error) {
	resp, err := d.ask(ctx, 5*time.Second, u, http.MethodGet, membersPath, nil)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return 0, nil, fmt.Errorf("the peer returned %s", resp.Status)
	}
	if cluster, err = clusterOf(resp); err != nil {
		return 0, nil, err
	}
	members, err = decodeMembers(io.LimitReader(resp.Body, maxAnswer))
	return cluster, members, err
}

func decodeMembers(r io.Reader) ([]state.Member, error) {
	var list []peerMember
	err := json.NewDecoder(r).Decode(&list)
	if wrong := (*json.UnmarshalTypeError)(nil); errors.As(err, &wrong) && strings.HasSuffix(wrong.Field, "id") && wrong.Value == "number" {
		return nil, ErrEtcd
	}
	if err != nil {
		return nil, fmt.Errorf("cannot decode its answer: %w", err)
	}
	return parseMembers(list)
}

func clusterOf(resp *http.Response) (uint64, error) {
	cluster, err := strconv.ParseUint(resp.Header.Get(clusterHeader), 16, 64)
	if err != nil {
		return 0, fmt.Errorf("the response has no valid cluster ID: %w", err)
	}
	return cluster, nil
}

func parseMembers(list []peerMember) (members []state.Member, err error) {
	for _, m := range list {
		id, err := strconv.ParseUint(m.ID, 10, 64)
		if err != nil {
			return nil, fmt.Errorf("cannot decode its answer: %w", err)
		}
		members = append(members, state.Member{ID: id, Name: m.Name, PeerURLs: m.PeerURLs, ClientURLs: m.ClientURLs, Learner: m.IsLearner})
	}
	return members, nil
}

// serveToMembers responds with the result of get, if the caller is a member.
func serveToMembers[T any](h *handler, get func(context.Context) (T, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if authn.PrincipalFromContext(r.Context()).Kind() != policy.Member {
			http.Error(w, "only members may call this endpoint", http.StatusForbidden)
			return
		}
		result, err := get(r.Context())
		if err != nil {
			http.Error(w, "the member list is currently unavailable", http.StatusServiceUnavailable)
			return
		}
		h.answer(w, result)
	}
}

func (h *handler) answer(w http.ResponseWriter, answer any) {
	w.Header().Set(clusterHeader, strconv.FormatUint(h.cluster, 16))
	w.Header().Set("Content-Type", "application/json")
	if err := json.NewEncoder(w).Encode(answer); err != nil {
		h.log.Debug("failed to send the member list", "error", err)
	}
}
