package consulconf

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"holdfast.dev/holdfast/internal/base/config"
)

// mergeTLSBlocks merges blocks of TLS keys. Earlier blocks take precedence.
func mergeTLSBlocks(blocks ...tlsBlock) (out tlsBlock) {
	for _, b := range blocks {
		out.caFile = cmp.Or(out.caFile, b.caFile)
		out.caPath = cmp.Or(out.caPath, b.caPath)
		out.certFile = cmp.Or(out.certFile, b.certFile)
		out.keyFile = cmp.Or(out.keyFile, b.keyFile)
		out.minVersion = cmp.Or(out.minVersion, b.minVersion)
		out.suites = cmp.Or(out.suites, b.suites)
		out.curves = cmp.Or(out.curves, b.curves)
		out.verifyIncoming = cmp.Or(out.verifyIncoming, b.verifyIncoming)
		out.verifyOutgoing = cmp.Or(out.verifyOutgoing, b.verifyOutgoing)
		out.verifyName = cmp.Or(out.verifyName, b.verifyName)
	}
	return out
}

func value[T any](p *T) (v T) {
	if p != nil {
		v = *p
	}
	return v
}

func (r *reader) tls(s *settings, c *config.Config, _ Options) error {
	a, yes := c.Consul, true
	rpc, https := s.rpc, s.https
	if s.flatVerifyRPC {
		rpc.verifyIncoming = cmp.Or(rpc.verifyIncoming, &yes)
	}
	if s.flatVerifyHTTPS {
		https.verifyIncoming = cmp.Or(https.verifyIncoming, &yes)
	}
	for _, side := range []struct {
		name string
		b    tlsBlock
		to   *config.ConsulTLS
	}{{"tls.internal_rpc", mergeTLSBlocks(rpc, s.defaults, s.flat), &a.RPCFiles}, {"tls.https", mergeTLSBlocks(https, s.defaults, s.flat), &a.HTTPSFiles}} {
		curves, err := parseCurves(value(side.b.curves))
		if err != nil {
			return fmt.Errorf("%s.tls_ecdh_curves: %w", side.name, err)
		}
		if side.to == &a.RPCFiles && a.Identity != "" {
			r.noteUnusedCurves(curves)
			continue
		}
		t := config.ConsulTLS{
			CAFile: value(side.b.caFile), CertFile: value(side.b.certFile), KeyFile: value(side.b.keyFile),
			VerifyIncoming: value(side.b.verifyIncoming), VerifyOutgoing: value(side.b.verifyOutgoing), MinVersion: "TLS1.2", Curves: curves,
		}
		if dir := value(side.b.caPath); t.CAFile == "" && dir != "" {
			t.CAFile = filepath.Join(dir, "*") // package authn expands this to all files in dir
		}
		switch v := value(side.b.minVersion); v {
		case "", "tls12", "TLSv1_2", "TLS_AUTO":
		case "tls13", "TLSv1_3":
			t.MinVersion = "TLS1.3"
		case "tls10", "tls11", "TLSv1_0", "TLSv1_1":
			r.warn("", fmt.Sprintf("tls_min_version %s is insecure: using TLSv1_2 instead", v))
		default:
			return fmt.Errorf("%s.tls_min_version %q: expected TLSv1_2 or TLSv1_3", side.name, v)
		}
		switch suites := value(side.b.suites); {
		case suites == "":
		case t.MinVersion == "TLS1.2":
			t.CipherSuites = r.secureSuites(suites)
		default:
			r.warn("", "tls_cipher_suites has no effect with tls_min_version TLSv1_3: TLS 1.3 cipher suites are all secure and not configurable")
		}
		switch {
		case (t.CertFile == "") != (t.KeyFile == ""):
			return fmt.Errorf("%s: cert_file and key_file must be set together", side.name)
		case t.VerifyIncoming && t.CAFile == "":
			return fmt.Errorf("VerifyIncoming set but no CA certificates were provided (%s.ca_file)", side.name)
		case t.VerifyIncoming && t.CertFile == "" && a.Server && !s.autoEncrypt.tls:
			return fmt.Errorf("VerifyIncoming set, and no Cert/Key pair provided (%s.cert_file, %s.key_file)", side.name, side.name)
		case t.VerifyOutgoing && t.CAFile == "":
			return fmt.Errorf("VerifyOutgoing set, and no CA certificate provided (%s.ca_file)", side.name)
		}
		if value(side.b.verifyName) {
			if t.CAFile == "" {
				return fmt.Errorf("%s.verify_server_hostname requires %s.ca_file", side.name, side.name)
			}
			t.ServerName = "server." + a.Datacenter + "." + a.Domain
		}
		if side.to == &a.RPCFiles {
			if err := r.autoEncrypt(s, a, &t); err != nil {
				return err
			}
		}
		switch {
		case side.to != &a.RPCFiles:
		case plainRPC(t, a.Server):
			r.warn("", "RPC is unencrypted: TLS requires ca_file on every agent, and cert_file and key_file on servers")
			t = config.ConsulTLS{}
		case a.Server && t.Given() && t.CertFile == "":
			return fmt.Errorf("%s: a server needs cert_file and key_file for TLS", side.name)
		case t.CAFile != "" && !t.VerifyOutgoing:
			r.warn("", "verify_outgoing is off, but server certificates are still verified: Holdfast never falls back to plaintext when ca_file is set")
		}
		if side.to == &a.RPCFiles && !t.Given() {
			r.noteUnusedCurves(curves)
		}
		*side.to = t
	}
	if len(a.HTTPS) > 0 && a.HTTPSFiles.CertFile == "" && !a.AutoEncrypt.TLS {
		r.warn("", "ports.https is set but no certificate is configured (tls.https.cert_file): the HTTPS port is not opened")
		a.HTTPS = nil
	}
	return nil
}

// parseCurves parses the value of tls_ecdh_curves. A nil result selects Go's defaults.
func parseCurves(list string) (curves []tls.CurveID, err error) {
	if strings.TrimSpace(list) == "" {
		return nil, nil
	}
	known := map[string]tls.CurveID{
		"X25519MLKEM768": tls.X25519MLKEM768, "X25519": tls.X25519,
		"P-256": tls.CurveP256, "P-384": tls.CurveP384, "P-521": tls.CurveP521,
	}
	for name := range strings.SplitSeq(list, ",") {
		curve, ok := known[strings.TrimSpace(name)]
		if !ok {
			return nil, fmt.Errorf("unknown curve %q: expected X25519MLKEM768, X25519, P-256, P-384 or P-521", name)
		}
		curves = append(curves, curve)
	}
	return curves, nil
}

// noteUnusedCurves warns if curves are set although RPC has no TLS files.
func (r *reader) noteUnusedCurves(curves []tls.CurveID) {
	if len(curves) > 0 {
		r.warn("", "tls_ecdh_curves has no effect on RPC without TLS files: RPC with an issued certificate always permits Go's default curves")
	}
}

// secureSuites returns the cipher suites in list that are not known to be insecure. A nil result
// selects the default suites.
func (r *reader) secureSuites(list string) (secure []string) {
	for name := range strings.SplitSeq(strings.ReplaceAll(list, " ", ""), ",") {
		if slices.ContainsFunc(tls.InsecureCipherSuites(), func(s *tls.CipherSuite) bool { return s.Name == name }) {
			r.warn("", fmt.Sprintf("tls_cipher_suites: %s is insecure and is not used", name))
		} else {
			secure = append(secure, name)
		}
	}
	return secure
}

// plainRPC reports whether the files in t are insufficient to secure RPC and no key requires RPC to
// be secured. In that case the files are used only for HTTPS and RPC remains unencrypted, as in
// Consul.
func plainRPC(t config.ConsulTLS, server bool) bool {
	return t.Given() && !t.VerifyIncoming && !t.VerifyOutgoing && t.ServerName == "" && (t.CAFile == "" || server && t.CertFile == "")
}
