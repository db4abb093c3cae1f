package diagnostics

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/prometheus/client_golang/prometheus"

	"holdfast.dev/holdfast/internal/api/admintypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/base/userfile"
	"holdfast.dev/holdfast/internal/security/policy"
	"holdfast.dev/holdfast/internal/store/state"
	"holdfast.dev/holdfast/internal/testutil/fuzztest"
)

const planted = "planted"

// plant stores the marker in every text below v.
func plant(v reflect.Value) {
	if !v.CanSet() {
		return
	}
	switch v.Kind() {
	case reflect.String:
		v.SetString(planted)
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		plant(v.Elem())
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		plant(v.Index(0))
	case reflect.Map:
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(reflect.ValueOf(planted), reflect.Zero(v.Type().Elem()))
	case reflect.Struct:
		for _, field := range v.Fields() {
			plant(field)
		}
	}
}

func TestOnlyListedSettingsShowTheirText(t *testing.T) {
	var c config.Config
	plant(reflect.ValueOf(&c).Elem())
	c.Limits.QuotaBytes = 42
	settings := settingsOf(&c)
	for _, name := range strings.Fields(`join audit.prefixes audit.to auth.token seal.encryption-etcd-prefix cluster.backup.to
		Bootstrap.Token Bootstrap.Discovery.URL Bootstrap.Discovery.Proxy Bootstrap.Discovery.Token Bootstrap.Discovery.Password
		Consul.GossipKey Consul.ACL.InitialManagement Consul.ACL.Tokens Consul.AutoJoin Consul.Retry Consul.NodeMeta
		Consul.Rules.Headers Consul.Rules.Blocked Consul.Services Consul.Checks`) {
		if settings[name] != hidden {
			t.Errorf("%s = %v, want it hidden", name, settings[name])
		}
	}
	if got := settings["limits.quota-bytes"]; got != userfile.Size(42) {
		t.Errorf("limits.quota-bytes = %v, want 42", got)
	}
	for _, name := range strings.Fields(shownSettings) {
		if value, ok := settings[name]; !ok || value == hidden {
			t.Errorf("%s = %v, want the text of an existing setting", name, value)
		}
		delete(settings, name)
	}
	if rest, err := json.Marshal(settings); err != nil || bytes.Contains(rest, []byte(planted)) {
		t.Errorf("the unlisted settings are %s (%v), want no text", rest, err)
	}
}

// newCollector returns the collector of member 1. Member 2 responds, member 3 runs an earlier
// release, and member 4 hangs.
func newCollector() *Collector {
	return &Collector{
		Member: 1, Config: config.Server(), Metrics: prometheus.NewRegistry(),
		Members: func(context.Context) ([]state.Member, error) {
			return []state.Member{{ID: 1}, {ID: 2}, {ID: 3}, {ID: 4}}, nil
		},
		Status: func(context.Context) (*admintypes.Status, error) { return &admintypes.Status{}, nil },
		Call: func(ctx context.Context, member uint64, _ string, payload []byte) ([]byte, error) {
			switch member {
			case 2:
				return newCollector().Serve(ctx, policy.Principal{}, payload)
			case 3:
				return nil, fault.New(fault.Unsupported, "the member does not support this request")
			}
			<-ctx.Done()
			return nil, ctx.Err()
		},
	}
}

func TestFilesContainNoPrefixAndNoTokenInAURL(t *testing.T) {
	const target = "https://user:planted@logs.example:8443/in/planted?a=1&b=planted"
	c, metrics := newCollector(), prometheus.NewRegistry()
	metrics.MustRegister(prometheus.NewGauge(prometheus.GaugeOpts{Name: "pending", ConstLabels: prometheus.Labels{"target": target}}))
	c.Metrics, c.Config.Seal.KEK = metrics, "transit:"+target
	c.Status = func(context.Context) (*admintypes.Status, error) {
		return &admintypes.Status{
			Encryption: &admintypes.StatusEncryption{Prefix: planted, Failure: planted},
			Weakenings: []string{"encryption configuration: " + planted},
			Audit:      []admintypes.AuditExport{{Target: target, Error: `Post "` + target + `": EOF`}},
		}, nil
	}
	for _, f := range c.ownFiles(t.Context(), 0)[:3] {
		if bytes.Contains(f.Data, []byte(planted)) || !bytes.Contains(f.Data, []byte(`https://logs.example:8443"`)) {
			t.Errorf("%s is %s (%s), want the URL's host and no marker", f.Name, f.Data, f.Error)
		}
		if strings.HasSuffix(f.Name, ".json") && !json.Valid(f.Data) {
			t.Errorf("%s is %s, want valid JSON", f.Name, f.Data)
		}
	}
}

func TestCollectExplainsWhatIsMissingAndRefusesASecondCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCollector()
		c.Status = func(context.Context) (*admintypes.Status, error) {
			_, fromAdmin := c.Collect(t.Context(), admintypes.DiagnosticsRequest{})
			_, fromPeer := c.Serve(t.Context(), policy.Principal{}, []byte("{}"))
			if !errors.Is(fromAdmin, errBusy) || !errors.Is(fromPeer, errBusy) {
				t.Errorf("further collections returned %v and %v, want %v", fromAdmin, fromPeer, errBusy)
			}
			<-t.Context().Done() // a deadlock ignores the deadline
			return nil, t.Context().Err()
		}
		got, err := c.Collect(t.Context(), admintypes.DiagnosticsRequest{})
		if err != nil {
			t.Fatal(err)
		}
		var missing []string
		for _, m := range got.Members {
			if m.Error != "" {
				missing = append(missing, m.ID[15:]+": "+m.Error)
			}
			for _, f := range m.Files {
				if f.Error != "" {
					missing = append(missing, m.ID[15:]+" "+f.Name+": "+f.Error)
				}
			}
		}
		want := []string{"1 status.json: the member did not respond in time", "3: the member runs an earlier release", "4: the member did not respond in time"}
		if !reflect.DeepEqual(missing, want) || len(got.Members[1].Files) != 5 {
			t.Errorf("missing are %q, and member 2 has %d files; want %q and 5", missing, len(got.Members[1].Files), want)
		}
	})
}

func TestLimitsOfDurationAndSize(t *testing.T) {
	for _, payload := range []string{`{"cpuProfileMillis":-1}`, `{"cpuProfileMillis":60001}`, `[`} {
		if _, err := newCollector().Serve(t.Context(), policy.Principal{}, []byte(payload)); !errors.Is(err, errDuration) {
			t.Errorf("%s: got %v, want %v", payload, err, errDuration)
		}
	}
	large := source{write: func(_ context.Context, w io.Writer) error {
		_, err := w.Write(make([]byte, maxFileBytes+1))
		return err
	}}
	if f := large.file(t.Context()); f.Data != nil || f.Error == "" {
		t.Errorf("a large file has %d bytes and the error %q, want only an error", len(f.Data), f.Error)
	}
}

func FuzzPeerMessages(f *testing.F) {
	f.Add([]byte(`{"cpuProfileMillis":1}`))
	f.Add([]byte(`[{"name":"a","data":"YQ=="}]`))
	f.Fuzz(func(t *testing.T, message []byte) {
		fuzztest.Limit(t, len(message))
		c := newCollector()
		c.busy.Lock() // no input starts a profile
		if _, err := c.Serve(t.Context(), policy.Principal{}, message); err == nil {
			t.Error("a busy member served the request, want an error")
		}
		c.Call = func(context.Context, uint64, string, []byte) ([]byte, error) { return message, nil }
		if _, err := c.filesOf(t.Context(), 2, admintypes.DiagnosticsRequest{}); err == nil && !json.Valid(message) {
			t.Error("an invalid response was accepted, want an error")
		}
	})
}
