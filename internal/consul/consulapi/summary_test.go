package consulapi

import (
	"net/http"
	"testing"

	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/store/catalog"
)

func TestServiceSummaries(t *testing.T) {
	t.Parallel()
	l := start(t, nil)
	for _, body := range []string{
		`{"Node": "a", "Address": "1", "Service": {"Service": "web", "Tags": ["y"]}, "Check": {"CheckID": "c", "ServiceID": "web", "Status": "passing"}}`,
		`{"Node": "b", "Address": "1", "Service": {"Service": "Web", "Tags": ["x", "y"]}, "Check": {"CheckID": "c", "Name": "slow", "ServiceID": "Web", "Status": "warning"}}`,
		`{"Node": "c", "Address": "1", "Service": {"Service": "web"}, "Check": {"CheckID": "c", "Name": "disk", "Status": "critical"}}`,
		`{"Node": "d", "Address": "1", "Service": {"Service": "web"}, "Checks": [{"CheckID": "A"}, {"CheckID": "_node_maintenance", "Name": "planned"}]}`,
		`{"Node": "e", "Address": "1", "Service": {"Service": "web"}}`,
	} {
		l.ok("PUT", "/v1/catalog/register", body)
	}
	var all []serviceSummary
	l.ok("GET", "/v1/holdfast/services", "").into(t, &all)
	got := all[0] // in upper case, so before any service of the agent
	if got.Name != "Web" || len(got.Tags) != 2 || got.Failing != "disk" ||
		[5]int{got.Passing, got.Warning, got.Critical, got.Maintenance, got.Unchecked} != [5]int{1, 1, 1, 1, 1} {
		t.Errorf("got %+v", all)
	}
	for _, path := range []string{"services?index=1", "services?filter=x", "locks?index=1", "locks?limit=0", "locks?limit=1001", "locks?limit=x"} {
		if a := l.get("/v1/holdfast/" + path); a.status != http.StatusBadRequest {
			t.Errorf("%s: status %d", path, a.status)
		}
	}
}

func TestLockList(t *testing.T) {
	t.Parallel()
	l := start(t, nil)
	l.must(catalog.Op{Verb: catalog.NodeSet, Node: &catalog.Node{Name: "n", Address: "1"}})
	const ended = "11111111-2222-3333-4444-555555555555"
	for _, id := range []string{"s", "s2", ended} {
		l.must(catalog.Op{Verb: catalog.SessionCreate, Session: &catalog.Session{ID: id, Node: "n"}})
	}
	for key, id := range map[string]string{"a": "s2", "b/Leader": "s", "c%FF": "s", "released": "s", "deleted": "s", "tree/x": "s", "z": ended} {
		l.ok("PUT", "/v1/kv/"+key+"?acquire="+id, "secret")
	}
	l.ok("PUT", "/v1/kv/plain", "")
	l.ok("PUT", "/v1/kv/released?release=s", "")
	l.ok("DELETE", "/v1/kv/deleted", "")
	l.ok("DELETE", "/v1/kv/tree?recurse", "")
	l.ok("PUT", "/v1/session/destroy/"+ended, "")
	const a, b, c = `{"Key":"a","Session":"s2"}`, `{"Key":"b/Leader","Session":"s"}`, `{"Key":"c\ufffd","RawKey":"Y/8=","Session":"s"}`
	for query, want := range map[string]string{
		"":                        `{"Locks":[` + a + `,` + b + `,` + c + `],"More":false,"Total":3}`,
		"limit=1&after=a":         `{"Locks":[` + b + `],"More":true,"Total":3}`,
		"contains=lEAD":           `{"Locks":[` + b + `],"More":false,"Total":1}`,
		"session=s":               `{"Locks":[` + b + `,` + c + `],"More":false,"Total":2,"BySession":{"s":2}}`,
		"session=s2&session=none": `{"Locks":[` + a + `],"More":false,"Total":1,"BySession":{"none":0,"s2":1}}`,
	} {
		sameJSON(t, l.ok("GET", "/v1/holdfast/locks?"+query, "").body, want)
	}
	l.dir.mu.Lock()
	l.dir.err = fault.New(fault.Invalid, "malformed agent request") // the response of an earlier release
	l.dir.mu.Unlock()
	if got := l.get("/v1/holdfast/locks"); got.status != http.StatusNotImplemented {
		t.Errorf("with an earlier server: %d %s", got.status, got.body)
	}
}
