package adminapi

import (
	"context"
	"encoding/json"
	"net/http"
	"strconv"
	"time"

	"holdfast.dev/holdfast/internal/pki/authority"
	"holdfast.dev/holdfast/internal/security/authn"
	"holdfast.dev/holdfast/internal/security/certs"
)

// joinTimeout is how long a member may take to admit another one: it has to write to the log several times.
const joinTimeout = 30 * time.Second

// Join sends a join request to the endpoints in a token, as a Client does, to each at most once. A server has to authenticate with a
// certificate under the root that the token pins.
func Join(ctx context.Context, env authn.Env, token certs.Token, r authority.JoinRequest) (*authority.JoinAnswer, error) {
	c := NewClient(ClientOptions{Endpoints: token.Endpoints, Env: env})
	c.timeout, c.pins = joinTimeout, token.PinsRoot
	answer := new(authority.JoinAnswer)
	err := c.call(ctx, publicRequest(pathJoin, r, answer))
	if err != nil {
		return nil, err
	}
	return answer, nil
}

// clusterAnswer tells which cluster takes members in at an address.
type clusterAnswer struct {
	Cluster uint64 `json:"cluster,string"`
}

// Cluster returns the id of the cluster that takes members in where a token leads. A restored cluster has the root of the former one, but another
// id. Earlier versions do not tell.
func (c *Client) Cluster(ctx context.Context, token certs.Token) (uint64, error) {
	c.pins = token.PinsRoot
	var answer clusterAnswer
	err := c.call(ctx, publicRequest(pathJoin, nil, &answer))
	return answer.Cluster, err
}

// pathGoOver is the path, below AdminPrefix, by which a member that nobody uses goes over to another cluster.
const pathGoOver = "join"

// goOverTimeout is how long that may take: the other cluster may have to wait for other new members.
const goOverTimeout = 2 * time.Minute

// goOverRequest is the request to a member to join another cluster.
type goOverRequest struct {
	Token string `json:"token"`
}

// JoinedAnswer says what a member becomes that goes over to another cluster.
type JoinedAnswer struct {
	Left    string `json:"left"`    // the cluster that it leaves
	Cluster string `json:"cluster"` // the one that it joins
	Member  string `json:"member"`  // its id there
}

func (a *API) serveGoOver(w http.ResponseWriter, r *http.Request) {
	var req goOverRequest
	if !readJSON(w, r, &req) {
		return
	}
	err := a.o.Join(r.Context(), a.o.Principal(r.Context()), req.Token, func(answer JoinedAnswer) {
		data, err := json.Marshal(answer)
		if err != nil {
			writeFault(w, err)
			return
		}
		// The member closes its connections next: the client must have the whole answer by then.
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Content-Length", strconv.Itoa(len(data)))
		w.Write(data)
		if err := http.NewResponseController(w).Flush(); err != nil {
			a.o.Log.Warn("the answer could not be sent", "error", err)
		}
	})
	if err != nil {
		writeFault(w, err)
	}
}

// GoOver has the member that answers, whose cluster nobody has used, join the cluster that the token is of.
func (c *Client) GoOver(ctx context.Context, token string) (JoinedAnswer, error) {
	c.timeout = goOverTimeout
	var answer JoinedAnswer
	err := c.Call(ctx, pathGoOver, goOverRequest{Token: token}, &answer)
	return answer, err
}
