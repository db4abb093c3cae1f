package health

import (
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/pki/authority"
)

func TestEndingAuthority(t *testing.T) {
	t.Parallel()
	now := time.Date(2027, 1, 10, 0, 0, 0, 0, time.UTC)
	day := 24 * time.Hour
	for _, test := range []struct {
		mode       pkitypes.Mode
		life, left time.Duration
		what, way  string // empty: nothing to say
	}{
		{pkitypes.ModeSelfSigned, 3650 * day, 91 * day, "", ""},
		{pkitypes.ModeSelfSigned, 3650 * day, 89 * day, "expires on 2027-04-09", "holdfast ca create"},
		{pkitypes.ModeInternal, 40 * day, 11 * day, "", ""}, // a short life is no reason to warn from the first day on
		{pkitypes.ModeInternal, 40 * day, 9 * day, "expires on 2027-01-19", "holdfast ca create"},
		{pkitypes.ModeExternal, 365 * day, 30 * day, "expires on 2027-02-09", "holdfast ca accept"},
		{pkitypes.ModeRole, 1825 * day, -day, "expired on 2027-01-09", "holdfast rotate ca"},
	} {
		c := &x509.Certificate{NotAfter: now.Add(test.left), NotBefore: now.Add(test.left - test.life)}
		need, ok := expiringAuthority(&authority.CA{Name: "web", Mode: test.mode, Chain: []*x509.Certificate{c}}, now, authorityWarning)
		if ok != (test.what != "") || !strings.Contains(need.What, test.what) || !strings.Contains(need.Remedy, test.way) {
			t.Errorf("%s, %s left: %v %+v, wanted %q and %q", test.mode, test.left, ok, need, test.what, test.way)
		}
	}
	if _, ok := expiringAuthority(&authority.CA{Chain: []*x509.Certificate{{NotAfter: now}}, Ended: &now}, now, authorityWarning); ok {
		t.Error("somebody has to replace an authority that issues nothing any more")
	}
	if _, ok := expiringAuthority(&authority.CA{Mode: pkitypes.ModeExternal}, now, authorityWarning); ok {
		t.Error("an authority that waits for its certificate ends")
	}
}

func TestEndingCertificate(t *testing.T) {
	t.Parallel()
	now := time.Date(2027, 1, 10, 0, 0, 0, 0, time.UTC)
	e := pkitypes.ExpiringCertificate{Authority: "web", Serial: "1a", Subject: "/CN=db", Names: []string{"a", "b", "c", "d"}, By: "ann", NotAfter: now.Add(24 * time.Hour)}
	for after, want := range map[time.Duration]string{0: "expires on 2027-01-11", 48 * time.Hour: "expired on 2027-01-11"} {
		need := expiringCertificate(e, now.Add(after))
		for _, part := range []string{want, "/CN=db (a, b, c) from CA web", "requested by ann"} {
			if !strings.Contains(need.What, part) {
				t.Errorf("%q does not say %q", need.What, part)
			}
		}
		if !strings.Contains(need.Remedy, "holdfast cert revoke web 1a") || need.Reason != "issued-certificate-ends" {
			t.Errorf("%+v", need)
		}
	}
	e.Profile, e.UngrantedName = "client", "db"
	if remedy := expiringCertificate(e, now).Remedy; !strings.Contains(remedy, `holdfast ca grant web --to WHO --profile client --name "db"`) || strings.Contains(remedy, "cert renew") {
		t.Errorf("the remedy for a name that the grant does not allow is %q", remedy)
	}
	if e.Over = true; !strings.Contains(expiringCertificate(e, now).Remedy, "another CA") {
		t.Error("an authority that has ended renews")
	}
}
