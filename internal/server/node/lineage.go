package node

import (
	"errors"

	"holdfast.dev/holdfast/internal/api/admintypes"
)

const lineageName = "lineage" // encrypted file with the lineage

// lineage marks the data directory of a member that `holdfast follow` has created. It contains what
// the host needs in order to become a standby again.
type lineage struct {
	Former    uint64   `json:"former,omitempty"`    // the cluster that it took over from, or 0 if it joined
	Failover  string   `json:"failover,omitempty"`  // see RemoteCluster.Failover
	Left      uint64   `json:"left,omitempty"`      // see RemoteCluster.Left
	Endpoints []string `json:"endpoints,omitempty"` // of the cluster that the standby followed
	// KeyFile and CertFile are the files of the standby's certificate, which stays valid. Credential
	// has their contents, because admins are told to delete the files.
	KeyFile    string                     `json:"keyFile,omitempty"`
	CertFile   string                     `json:"certFile,omitempty"`
	Credential *admintypes.HostCredential `json:"credential,omitempty"`
	// Replace is whether the last accepted `holdfast follow` had --replace. Earlier releases omit it.
	Replace *bool `json:"replace,omitempty"`
}

func newLineage(former uint64, from RemoteCluster, replace *bool) lineage {
	l := lineage{Former: former, Left: from.Left, Endpoints: from.Addresses(), KeyFile: from.KeyFile, CertFile: from.CertFile, Replace: replace}
	if c, err := from.credential(); err == nil { // a failover must succeed without the files
		l.Credential = c
	}
	return l
}

// hadReplace reports whether --replace is part of the member's usual command line. For a member that
// an earlier release promoted, that is known only if the standby replaced a member.
func (l *lineage) hadReplace() bool {
	if l.Replace == nil {
		return l.Left != 0
	}
	return *l.Replace
}

// credential returns the CA bundle, certificate and key that f uses.
func (f *RemoteCluster) credential() (*admintypes.HostCredential, error) {
	if f.host != nil {
		return f.host, nil
	}
	ca, caErr := readFile(f.CAFile)
	cert, certErr := readFile(f.CertFile)
	key, keyErr := []byte(f.Key), error(nil)
	if f.Key == "" {
		key, keyErr = readFile(f.KeyFile)
	}
	return &admintypes.HostCredential{CA: string(ca), Cert: string(cert), Key: string(key)}, errors.Join(caErr, certErr, keyErr)
}
