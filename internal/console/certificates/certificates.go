// Package certificates is the console's section for certificates and certificate authorities (CAs):
// expiry, renewals, connections, revocation and the progress of CA rotations.
package certificates

import (
	"cmp"
	"embed"
	"html/template"
	"strings"
	"time"

	"holdfast.dev/holdfast/internal/api"
	"holdfast.dev/holdfast/internal/api/pkitypes"
	"holdfast.dev/holdfast/internal/base/config"
	"holdfast.dev/holdfast/internal/base/fault"
	"holdfast.dev/holdfast/internal/console/web"
)

//go:embed *.html style.css
var files embed.FS

const (
	pageRows = 100

	refreshIdle = 10 * time.Second
	refreshBusy = 2 * time.Second // while a rotation or a revocation takes effect
	// refreshIndex is the pause between the steps in which a member builds its index.
	refreshIndex = 20 * time.Millisecond
)

// New returns the section.
func New() web.Section {
	return web.Section{
		Links: []web.Link{
			{Group: "Security", Title: "Certificates", Path: "certificates", Icon: "certificate"},
			{Group: "Security", Title: "CAs", Path: "authorities", Icon: "tree"},
		},
		Files: files,
		Funcs: template.FuncMap{
			"certName": nameOf, "certState": stateOf, "otherNames": otherNames, "obtained": obtained, "baseName": baseName,
			"shortSerial": shortSerial,
		},
		Routes: map[string]web.Handler{
			"GET /certificates":             orUnsupported("Certificates", list),
			"GET /certificates/expiring":    expiring,
			"GET /certificates/connections": orUnsupported("Connections", connections),
			"GET /certificates/show":        orUnsupported("Certificate", show),
			"GET /certificates/revoke":      orUnsupported("Revoke a certificate", previewRevocation),
			"POST /certificates/revoke":     revoke,
			"GET /certificates/revoked":     checkRevocation,
			"GET /authorities":              orUnsupported("CAs", authorities),
			"GET /authorities/show":         orUnsupported("CA", showAuthority),
		},
	}
}

// orUnsupported keeps the heading of a page that the cluster cannot serve, because it has no CA or
// runs an earlier release.
func orUnsupported(title string, h web.Handler) web.Handler {
	return func(r *web.Request) (web.View, error) {
		v, err := h(r)
		if err != nil && fault.From(err).Kind == fault.Denied && lacksCA(r) {
			err = pkitypes.ErrNoAuthority.WithHint("only clusters created with `holdfast server` have a built-in CA")
		}
		if err == nil || fault.From(err).Kind != fault.Unsupported {
			return v, err
		}
		return web.View{Template: "unsupported", Title: title, Data: struct {
			Title   string
			Problem *web.Problem
		}{title, web.ProblemOf(err)}}, nil
	}
}

// lacksCA reports whether the cluster runs `holdfast etcd`. Such a cluster checks the permission
// first, but no permission would show the user a CA.
func lacksCA(r *web.Request) bool {
	ctx, cancel := r.Brief()
	defer cancel()
	self, err := api.ShowSelf.Call(ctx, r.Cluster, api.None{})
	return err == nil && self.Mode == string(config.ModeEtcd)
}

// checkName rejects a CA name or serial number that would select another route of the admin API.
func checkName(what, name string) error {
	if strings.Trim(name, ".") == "" || strings.Contains(name, "/") {
		return web.Invalid("the address contains no valid "+what, "choose an entry from the list")
	}
	return nil
}

// requested returns the certificate that the query or the form of r names.
func requested(r *web.Request) (pkitypes.CertificateName, error) {
	name := pkitypes.CertificateName{Authority: r.FormValue("ca"), Serial: r.FormValue("serial")}
	if name.Serial == "" || strings.Trim(name.Serial, "0123456789abcdefABCDEF:") != "" {
		return name, web.Invalid("the address contains no valid serial number", "choose a certificate from the list")
	}
	return name, checkName("CA name", name.Authority)
}

// baseName returns the name of a CA without the suffix of a previous or staged generation.
func baseName(ca string) string {
	name, _, _ := strings.Cut(ca, ".")
	return name
}

// shortSerial returns as much of a serial number as a list shows. The search accepts it.
func shortSerial(serial string) string { return serial[:min(len(serial), 10)] }

// nameOf returns the name under which pages show a certificate.
func nameOf(c pkitypes.ListedCertificate) string {
	if c.CommonName == "" && len(c.Names) > 0 {
		return c.Names[0]
	}
	return cmp.Or(c.CommonName, c.Subject, c.Serial)
}

// otherNames summarizes the alternative names of c that differ from nameOf(c).
func otherNames(c pkitypes.ListedCertificate) string {
	var names []string
	for _, name := range c.Names {
		if name != nameOf(c) {
			names = append(names, name)
		}
	}
	if len(names) > 2 {
		return strings.Join(names[:2], ", ") + " and " + web.Count(int64(len(names)-2)) + " more"
	}
	return strings.Join(names, ", ")
}

// badge is a state in words, and the class that colors it.
type badge struct{ Text, Class string }

func stateOf(c pkitypes.ListedCertificate) badge {
	left := time.Until(c.NotAfter)
	switch {
	case c.Status == "revoked":
		return badge{"Revoked", "bad"}
	case c.Status == "expired" && c.Renewal == pkitypes.Unrenewed:
		return badge{"Expired, not renewed", "warn"}
	case c.Status == "expired" && (c.Renewal == pkitypes.Renewed || c.Renewal == pkitypes.Replaced):
		return badge{"Expired, " + string(c.Renewal), ""}
	case c.Status == "expired":
		return badge{"Expired", ""}
	case c.Renewal == pkitypes.Renewed:
		return badge{"Renewed", "ok"}
	case c.Renewal == pkitypes.Replaced:
		return badge{"Replaced", "ok"}
	case c.Retired && c.Renewal == pkitypes.Unrenewed:
		return badge{"CA retired, not renewed", "warn"}
	case c.Retired:
		return badge{"CA retired", ""}
	case c.Renewal == pkitypes.Automatic && left <= 7*24*time.Hour: // a running member renews it earlier
		return badge{"Not renewed by its member", "warn"}
	case c.Renewal == pkitypes.Automatic:
		return badge{"Renews automatically", ""}
	case c.Renewal == pkitypes.Unrenewed && left <= 7*24*time.Hour:
		return badge{"Not renewed", "warn"}
	case c.Renewal == pkitypes.Unrenewed && left <= min(30*24*time.Hour, c.NotAfter.Sub(c.NotBefore)/2):
		return badge{"Not renewed", ""}
	}
	return badge{"Valid", ""}
}

// obtained describes a value of ListedCertificate.Via.
func obtained(via string) string {
	return cmp.Or(map[string]string{
		"admin": "Issued on request", "host": "Issued by a member for its own host", "grant": "Requested under a grant",
		"oidc": "Requested with an OIDC token", "acme": "Ordered through ACME", "swarm": "Requested by a Docker swarm manager",
		"import": "Imported with its CA", "unrecorded": "Unknown: first seen when a client used it",
	}[via], via)
}
