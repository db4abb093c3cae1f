package programs

import (
	"bufio"
	"fmt"
	"os"
	"strings"
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/internal/testutil/testkit"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// TestCAImportWorksWithEasyRSAKeytoolAndAge: easy-rsa, keytool and age.
func TestCAImportWorksWithEasyRSAKeytoolAndAge(t *testing.T) {
	t.Parallel()
	fixture.Require(t, "/usr/share/easy-rsa/easyrsa", "keytool", "age", "zstd", "openssl")
	fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1)).Typed(`
easy='/usr/share/easy-rsa/easyrsa --batch'
$easy init-pki; echo 'set_var EASYRSA_CERT_EXPIRE 200' >> pki/vars; $easy build-ca nopass
$easy build-server-full vpn nopass; $easy build-client-full ann nopass; cp pki/issued/ann.crt .; $easy revoke ann; $easy gen-crl
holdfast ca import vpn .
says 'life*200d' holdfast ca show vpn
says 'revoked * client */CN=ann' holdfast cert list vpn
diff <(holdfast cert list vpn --output openssl-index | sort) <(sort pki/index.txt)
holdfast ca crl vpn --out vpn.crl
openssl verify -crl_check -CAfile pki/ca.crt -CRLfile vpn.crl pki/issued/vpn.crt
fails 'certificate revoked' openssl verify -crl_check -CAfile pki/ca.crt -CRLfile vpn.crl ann.crt

mkdir second; (cd second; $easy init-pki; $easy build-ca nopass; $easy build-client-full bob nopass; cp pki/reqs/bob.req ..; EASYRSA_CERT_RENEW=9999 $easy renew bob nopass)
holdfast ca import second second; holdfast cert revoke second --name bob --reason keyCompromise
fails compromised holdfast ca sign second --profile client --csr bob.req --out bob.pem

keytool -genkeypair -keystore java.p12 -storepass:file word -keyalg EC -dname CN=Java -ext bc:c -validity 400
holdfast ca import java java.p12 --password-file word
holdfast cert issue java --profile client --name a --out a; holdfast rotate ca java; holdfast cert renew a
for form in '' --legacy; do
holdfast ca pkcs12 a --out a.p12 --truststore t.p12 --password-file word --replace $form
says 'CERTIFICATE REQUEST' keytool -certreq -alias 1 -keystore a.p12 -storepass:file word
says 'trustedCertEntry*trustedCertEntry' keytool -list -keystore t.p12 -storepass:file word
done

age-keygen -o safe.key
signer=$(holdfast ca export vpn --out vpn.age --recipient $(age-keygen -y safe.key) | grep -o -- '--signed-by=[^:]*')
fails --signed-by holdfast ca import vpn vpn.age --identity safe.key --dry-run
says 'certificates: 2, revocations: 1' holdfast ca import vpn vpn.age --identity safe.key $signer --dry-run
age -d -i safe.key vpn.age | tail -c +7 | head -c -64 | zstd -d | grep -c 'BEGIN PRIVATE KEY'
`)
}

// TestCAImportOfLargeIndexResumesAfterKill: a large index, of which every second line is revoked. The first import is killed.
func TestCAImportOfLargeIndexResumesAfterKill(t *testing.T) {
	t.Parallel()
	fixture.Require(t, "openssl")
	const n = 100_000 // enough for the kill to arrive during the import
	s := fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1))
	f, err := os.Create(s.Path("index.txt"))
	testkit.Check(t, err)
	w := bufio.NewWriter(f)
	for i := range n {
		fmt.Fprintf(w, "%s\t%08X\tunknown\t/O=Example/CN=host%[2]d\n", []string{"V\t400101000000Z\t", "R\t400101000000Z\t240101000000Z,keyCompromise"}[i%2], i+1)
	}
	testkit.Check(t, w.Flush())
	testkit.Check(t, f.Close())
	t.Log(strings.TrimSpace(s.Typed(`
openssl req -x509 $ec -nodes -keyout ca.key -out ca.crt -subj /CN=Large
"$BIN" ca import large . 2>/dev/null &
until holdfast audit show | grep 'new revocations among' >/dev/null; do kill -0 $!; done
kill -9 $!
fails 'import of this CA has not finished' holdfast ca crl large
cpu() { awk '{print $14+$15}' /proc/$SERVER/stat; }
before=$(cpu)
time holdfast ca import large .
echo "server: $(( ($(cpu)-before)*10 )) ms of CPU, $(grep VmHWM /proc/$SERVER/status); load $(cat /proc/loadavg)"
until holdfast ca show large | grep ' revoked'; do kill -0 $SERVER; done
holdfast ca crl large --out large.crl
test $(openssl crl -in large.crl -CAfile ca.crt -noout -text | grep -c 'Serial Number') = $((N/2))
`, fmt.Sprint("N=", n), fmt.Sprint("SERVER=", s.Members[0].Pid()))))
}
