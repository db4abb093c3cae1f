package lifecycle

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// managementToken is the operator's and the writer's token, and the token of the agents. All
// requests carry it from the start, because a server without ACLs ignores it.
const managementToken = "5f1c7a0e-93d2-4b68-8c41-0d7e2a6b9f35"

const aclArguments = ` -hcl 'acl{enabled=true default_policy="deny" tokens{initial_management="` + managementToken + `" agent="` + managementToken + `"}}'`

// tokenPermissions are ACL rules.
var tokenPermissions = []*permission{
	{`key_prefix "$NAME/rw/" { policy = "write" }`, []probe{consulWrite("$NAME/rw/key"), consulRead("$NAME/rw/key")}},
	{`key_prefix "$NAME/ro/" { policy = "read" }`, []probe{consulRead("$NAME/ro/key")}},
	{`service "$NAME" { policy = "write" }`, []probe{registration("$NAME")}},
	{`operator = "read"`, []probe{{method: http.MethodGet, path: "/v1/operator/raft/configuration"}}},
	{"", []probe{consulWrite("$NAME/ro/key"), consulRead("data/0"), registration("other"), {method: http.MethodGet, path: "/v1/acl/tokens"}}},
}

func guarded(s situation) bool { return s.acls }

// enableACLs restarts one server after the other with ACLs that deny by default.
func (w *world) enableACLs() {
	w.acls = true
	for _, h := range w.shuffled(w.members) {
		w.stop(h)
		w.launch(h)
		w.read(h)
		w.awaitWrites(1)
		w.checkPeers()
	}
}

func (w *world) newUUID() string {
	a, b := w.random.Uint64(), w.random.Uint64()
	return fmt.Sprintf("%08x-%04x-%04x-%04x-%012x", a>>32, a>>16&0xffff, a&0xffff, b>>48, b&(1<<48-1))
}

// createToken creates a policy and a token. The operator chooses both IDs of the token, so that a
// repeated command creates no second token. The invariants show the effect.
func (w *world) createToken() {
	p := w.newProgram(tokenPermissions)
	p.accessor, p.secret = w.newUUID(), w.newUUID()
	w.must("cli %s acl policy create -name %s -rules '%s'", w.admin(), p.name, strings.Join(p.grants(), " "))
	w.perform(command{host: w.admin(), program: "cli", arguments: fmt.Sprintf("acl token create -policy-name %s -accessor %s -secret %s", p.name, p.accessor, p.secret)})
}

func (w *world) deleteToken() {
	p := w.programToRemove(w.createToken, w.checkTokens)
	w.perform(command{host: w.admin(), program: "cli", arguments: "acl token delete -accessor-id " + p.accessor})
	p.ended, p.removed = w.step, true
}

// checkTokens fails unless, on every server, each token has exactly its permissions and a request
// without a token has none.
func (w *world) checkTokens() {
	if !w.acls {
		return
	}
	anonymous := &program{name: "anonymous", all: tokenPermissions}
	for _, h := range w.members {
		for _, p := range append(slices.Clone(w.ledger.programs), anonymous) {
			w.checkProgram(p, h, withToken(h, p.secret))
		}
	}
}

// withToken returns the function that sends a probe to a server with a token, which can be empty.
func withToken(h *host, secret string) func(probe) error {
	return func(p probe) error {
		ctx, cancel := context.WithTimeout(context.Background(), requestLimit)
		defer cancel()
		message := certain(http.NewRequestWithContext(ctx, p.method, h.url+p.path, strings.NewReader(p.body)))
		if message.Close = true; secret != "" {
			message.Header.Set("X-Consul-Token", secret)
		}
		_, err := readAnswer(new(http.Transport).RoundTrip(message))
		return p.outcome(err)
	}
}

// restoreTokens applies the restore of a snapshot to the ledger. A snapshot from before ACLs were
// enabled leaves the tokens as they are. A cluster remembers only its own deletions, so the model
// forgets the tokens of the snapshot that were deleted before the cluster was rebuilt.
func (w *world) restoreTokens(s *snapshot) {
	if !s.acls {
		return
	}
	w.losePrograms(s.step)
	w.ledger.programs = slices.DeleteFunc(w.ledger.programs, func(p *program) bool {
		return p.added < s.step && s.step < p.ended && p.ended < w.rebuilt
	})
}
