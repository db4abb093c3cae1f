package consulagent_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest/inprocess"
	"holdfast.dev/holdfast/internal/testutil/testkit"
)

// ask sends a request to the agent's HTTP API and returns the answer.
func (r *testAgent) ask(t *testing.T, method, path, body string) string {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, r.Config.Consul.HTTP[0]+"/v1/"+path, strings.NewReader(body))
	check(t, err)
	resp, err := httpClient.Do(req)
	check(t, err)
	defer resp.Body.Close()
	data, err := io.ReadAll(resp.Body)
	check(t, err)
	if resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s %s: %s %s\n%s", r.Config.Name, method, path, resp.Status, data, r.Log)
	}
	return strings.TrimSpace(string(data))
}

// register gives an agent services of every health there is: by probes, by signs of life, in maintenance, and not looked at yet.
func (r *testAgent) register(t *testing.T, alive string) {
	t.Helper()
	n := r.Config.Name
	for _, def := range []string{
		`{"ID":"well-%s","Name":"well","Check":{"TCP":"` + alive + `","Interval":"1s"}}`,
		`{"ID":"dead-%s","Name":"dead","Check":{"TCP":"` + inprocess.Address(t) + `","Interval":"1s","Status":"passing","DeregisterCriticalServiceAfter":"1h"}}`,
		`{"ID":"beat-%s","Name":"beat","Checks":[{"CheckID":"beat-%[1]s","TTL":"10m"},{"CheckID":"warn-%[1]s","TTL":"10m"}]}`,
		`{"ID":"later-%s","Name":"later","Check":{"TCP":"` + alive + `","Interval":"1000h"}}`,
	} {
		r.ask(t, "PUT", "agent/service/register", fmt.Sprintf(def, n))
	}
	r.ask(t, "PUT", "agent/check/update/beat-"+n, `{"Status":"passing","Output":"alive"}`)
	r.ask(t, "PUT", "agent/check/update/warn-"+n, `{"Status":"warning","Output":"slow"}`)
	r.ask(t, "PUT", "agent/service/maintenance/file?enable=true&reason=disk", "")
}

// known is what this agent's cluster says of services, checks, sessions and locks. With indexes it tells also whether anything was written
// since. What gossip says of nodes changes with every stop, and is left out.
func (r *testAgent) known(t *testing.T, indexes bool) string {
	t.Helper()
	var all []any
	for _, path := range []string{"health/service/well", "health/service/dead", "health/service/beat", "health/service/later", "health/service/file", "session/list", "kv/?recurse"} {
		var v any
		check(t, json.Unmarshal([]byte(r.ask(t, "GET", path, "")), &v))
		all = append(all, strip(v, indexes))
	}
	text, err := json.MarshalIndent(all, "", " ")
	check(t, err)
	return string(text)
}

func strip(v any, indexes bool) any {
	switch v := v.(type) {
	case []any:
		kept := []any{}
		for _, e := range v {
			if m, ok := e.(map[string]any); !ok || m["CheckID"] != "serfHealth" {
				kept = append(kept, strip(e, indexes))
			}
		}
		return kept
	case map[string]any:
		for key, e := range v {
			if !indexes && (key == "CreateIndex" || key == "ModifyIndex") {
				delete(v, key)
			} else {
				v[key] = strip(e, indexes)
			}
		}
	}
	return v
}

// TestConsulRestarts: three servers and two agents are each stopped and started. What the cluster knew before it knows after, and nothing was
// written meanwhile: no dead service was healthy for a moment, and no healthy one was not. An agent that leaves and comes back, as systemd has
// it do, brings all of it along.
func TestConsulRestarts(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	check(t, err)
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			c.Close()
		}
	}()

	runs := make([]*testAgent, 5)
	for i, name := range []string{"server1", "server2", "server3", "agent1", "agent2"} {
		m := inprocess.NewConsul(t, name)
		c := m.Config
		if i > 0 {
			c.Consul.Bootstrap, c.Consul.Retry = false, []string{runs[0].Config.Consul.Gossip}
		}
		if i > 2 {
			c.Consul.Server = false
			c.Consul.Services = []json.RawMessage{json.RawMessage(`{"id":"file","name":"file","port":80}`)}
		}
		runs[i] = &testAgent{m}
		runs[i].Start()
		if i == 1 || i == 2 {
			inprocess.Settle(runs[:i+1]...)
		}
	}
	runs[0].Config.Consul.Retry = []string{runs[1].Config.Consul.Gossip}
	agents := runs[3:]
	for _, a := range agents {
		a.register(t, l.Addr().String())
	}
	var made struct{ ID string }
	check(t, json.Unmarshal([]byte(runs[0].ask(t, "PUT", "session/create", `{"NodeChecks":[]}`)), &made))
	if got := runs[0].ask(t, "PUT", "kv/lock?acquire="+made.ID, "mine"); got != "true" {
		t.Fatalf("the lock was not given: %s", got)
	}
	passing := func(r *testAgent, service string) int {
		return strings.Count(r.ask(t, "GET", "health/service/"+service+"?passing", ""), `"Service":{`)
	}
	testkit.Until(t, "the services are looked at", func() bool {
		return passing(runs[0], "well") == 2 && strings.Count(runs[0].ask(t, "GET", "health/service/dead", ""), `"Status":"critical"`) == 2
	})

	before := runs[0].known(t, true)
	for i, r := range runs {
		r.Stop()
		r.Start()
		other := runs[(i+1)%len(runs)]
		for _, from := range []*testAgent{r, other} {
			if after := from.known(t, true); after != before {
				t.Fatalf("after a restart of %s, %s knows\n%s\nbefore it was\n%s\n%s", r.Config.Name, from.Config.Name, after, before, r.Log)
			}
		}
	}

	before = runs[0].known(t, false)
	for _, a := range agents {
		a.Leave()
		testkit.Until(t, a.Config.Name+" is out of the catalog", func() bool {
			return !strings.Contains(runs[0].ask(t, "GET", "catalog/nodes", ""), `"`+a.Config.Name+`"`)
		})

		a.Start()
		testkit.Until(t, a.Config.Name+" is back with what it had", func() bool {
			if passing(runs[0], "dead")+passing(runs[0], "file") > 0 {
				t.Error("for a moment a service was healthy that is not")
			}
			return runs[0].known(t, false) == before
		})

	}
}
