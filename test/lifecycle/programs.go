package lifecycle

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
)

// This file has the model of programs with limited permissions. Under `holdfast server` a program
// is a subject (step_access.go), and in the Consul mode it is an ACL token (step_consul_acls.go).

// permission is something that an admin can grant. $NAME stands for the name of the program.
type permission struct {
	grant  string  // a flag or an ACL rule; empty: the permission is never granted
	allows []probe // no other permission allows these requests
}

// probe is a request that shows whether a program has a permission.
type probe struct {
	method, path string
	body         string // $KEY stands for key in base64
	key          string
}

func etcdRead(key string) probe  { return probe{http.MethodPost, "/v3/kv/range", `{"key":"$KEY"}`, key} }
func etcdWrite(key string) probe { return probe{http.MethodPost, "/v3/kv/put", `{"key":"$KEY"}`, key} }

func consulRead(key string) probe  { return probe{method: http.MethodGet, path: "/v1/kv/" + key} }
func consulWrite(key string) probe { return probe{method: http.MethodPut, path: "/v1/kv/" + key} }

func registration(service string) probe {
	return probe{method: http.MethodPut, path: "/v1/agent/service/register", body: `{"Name":"` + service + `"}`}
}

func (p probe) consul() bool { return strings.HasPrefix(p.path, "/v1/") }

// of returns the probe with the name of a program filled in.
func (p probe) of(name string) probe {
	p.key = strings.ReplaceAll(p.key, "$NAME", name)
	expand := strings.NewReplacer("$NAME", name, "$KEY", base64.StdEncoding.EncodeToString([]byte(p.key)))
	return probe{p.method, expand.Replace(p.path), expand.Replace(p.body), p.key}
}

// outcome corrects the error of a probe: Consul answers a permitted read of a missing key with 404.
func (p probe) outcome(err error) error {
	if errors.Is(err, errNotFound) && p.method == http.MethodGet && p.consul() {
		return nil
	}
	return err
}

func (p probe) String() string { return fmt.Sprint(p.method, " ", p.path, " ", p.key+p.body) }

// program is what the model knows about a subject or a token.
type program struct {
	name         string
	all, granted []*permission
	added        int  // the step that added it
	ended        int  // the step that removed it, or that restored a state without it; 0: it exists
	removed      bool // an admin has removed it

	holder           *credential // of a subject
	grantee          *credential // the request token that was issued to a subject
	accessor, secret string      // of a token
}

// newProgram adds a program with at least one of the permissions to the ledger.
func (w *world) newProgram(all []*permission) *program {
	granted := slices.DeleteFunc(slices.Clone(all), func(p *permission) bool { return p.grant == "" })
	w.random.Shuffle(len(granted), func(i, j int) { granted[i], granted[j] = granted[j], granted[i] })
	p := &program{name: w.newFile("program"), all: all, granted: granted[:1+w.random.IntN(len(granted))], added: w.step}
	w.ledger.programs = append(w.ledger.programs, p)
	return p
}

// grants returns the flags or rules of the program's permissions.
func (p *program) grants() (grants []string) {
	for _, granted := range p.granted {
		grants = append(grants, strings.ReplaceAll(granted.grant, "$NAME", p.name))
	}
	return grants
}

// programToRemove returns the oldest program that exists. It first adds programs until a second
// program remains, and checks that they work.
func (w *world) programToRemove(add, check func()) *program {
	for {
		existing := slices.DeleteFunc(slices.Clone(w.ledger.programs), func(p *program) bool { return p.ended != 0 })
		if len(existing) > 1 {
			check()
			return existing[0]
		}
		w.quietly(add)
	}
}

// checkProgram fails unless a member allows a program exactly what the program was granted, or
// nothing if the program has ended. It repeats a probe until the member allows or refuses it.
func (w *world) checkProgram(p *program, h *host, send func(probe) error) {
	for _, permission := range p.all {
		for _, request := range permission.allows {
			request = request.of(p.name)
			switch refusal, granted := w.decision(p.name, func() error { return send(request) }), slices.Contains(p.granted, permission); {
			case refusal == nil && p.ended != 0:
				failf("%s has ended in step %d, but %s allows it %s", p.name, p.ended, h, request)
			case refusal == nil && !granted:
				failf("%s has only %q, but %s allows it %s", p.name, p.grants(), h, request)
			case refusal != nil && granted && p.ended == 0:
				failf("%s has %q, but on %s for %s %v", p.name, p.grants(), h, request, refusal)
			}
		}
	}
}

// losePrograms notes that the current step has restored the state at the end of an earlier step.
// Programs that were added later have no permissions, and removed programs do not return.
func (w *world) losePrograms(restored int) {
	for _, p := range w.ledger.programs {
		if p.added > restored && p.ended == 0 {
			p.ended = w.step
		}
	}
}
