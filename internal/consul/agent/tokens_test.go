package agent

import (
	"errors"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/consultypes"
	"holdfast.dev/holdfast/internal/security/policy"
)

var errNotWeb = errors.New("the requester may write only the service web")

// webOnly is a Requester that may write only the service web.
type webOnly struct{}

func (webOnly) Token() string { return "" }

func (webOnly) Unverified() bool { return false }

func (webOnly) IsAdmin() bool { return false }

func (webOnly) MayWrite(space policy.Space, name string) error {
	if space != policy.Service || name != "web" {
		return errNotWeb
	}
	return nil
}

// TestManagedIDsNeedTheirOwnPermission checks that a service cannot claim the catalog row of a
// built-in check or service, which the agent would delete when the service is deregistered.
func TestManagedIDsNeedTheirOwnPermission(t *testing.T) {
	t.Parallel()
	a := build(t, options(t, openDirectory(t), "node-01"))
	registered(t, a, `{"Name":"web"}`)
	registered(t, a, `{"Name":"db"}`)
	for id, want := range map[string]error{
		"own": nil, "serfhealth": errNotWeb, consultypes.NodeMaintenanceID: errNotWeb, consultypes.ServiceMaintenanceID + "DB": errNotWeb,
	} {
		def := CheckDefinition{ID: id, Name: "c", TTL: Duration(time.Minute)}
		if err := a.RegisterService(t.Context(), webOnly{}, ServiceDefinition{Name: "web", Checks: []CheckDefinition{def}}, false); !errors.Is(err, want) {
			t.Errorf("a service with the check %s: got %v, want %v", id, err, want)
		}
		def.ServiceID = "web"
		if err := a.RegisterCheck(t.Context(), webOnly{}, def); !errors.Is(err, want) {
			t.Errorf("the check %s: got %v, want %v", id, err, want)
		}
	}
	if err := a.RegisterService(t.Context(), webOnly{}, ServiceDefinition{ID: "CONSUL", Name: "web"}, false); !errors.Is(err, errNotWeb) {
		t.Errorf("the service ID CONSUL: got %v, want %v", err, errNotWeb)
	}
}
