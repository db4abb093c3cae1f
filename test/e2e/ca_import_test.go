package e2e

import (
	"testing"

	"holdfast.dev/holdfast/internal/testutil/clustertest"
	"holdfast.dev/holdfast/test/e2e/fixture"
)

// byHand makes a root without keyUsage and crlnumber, and an intermediate with three certificates, of which one is revoked.
const byHand = `
for d in ca ca/sub; do
mkdir -p $d/newcerts; touch $d/index.txt; echo 00 > $d/serial
cat > $d/openssl.cnf <<END
[ca]
default_ca = own
[own]
dir = $PWD/$d
database = \$dir/index.txt
serial = \$dir/serial
new_certs_dir = \$dir/newcerts
certificate = \$dir/cert.pem
private_key = \$dir/key.pem
default_days = 100
default_crl_days = 30
default_md = sha256
policy = rules
[rules]
organizationName = match
commonName = supplied
[sub]
basicConstraints = critical,CA:TRUE
keyUsage = keyCertSign,cRLSign
[leaf]
extendedKeyUsage = clientAuth
authorityKeyIdentifier = keyid,issuer:always
crlDistributionPoints = URI:http://pki.example/sub.crl
END
done
echo 'own::crlnumber = $own::dir/crlnumber' >> ca/sub/openssl.cnf; echo 1000 > ca/sub/crlnumber
root='openssl ca -batch -config ca/openssl.cnf -passin file:word' sub='openssl ca -batch -config ca/sub/openssl.cnf -passin file:word'
openssl genrsa -traditional -des3 -passout file:word -out ca/key.pem 2048
openssl req -x509 -sha1 -key ca/key.pem -passin file:word -subj /O=Example/CN=Root -days 3650 -out ca/cert.pem
openssl req -new $ec -keyout ca/sub/key.pem -passout file:word -subj /O=Example/CN=Sub -out r.csr
$root -extensions sub -days 1000 -in r.csr -out ca/sub/cert.pem
cat ca/sub/cert.pem ca/cert.pem > chain.pem
for n in good bad late; do
openssl req -new $ec -nodes -keyout $n.key -subj /O=Example/CN=$n -out r.csr; $sub -extensions leaf -in r.csr -out $n.pem
done
$sub -revoke bad.pem -crl_reason keyCompromise; $sub -gencrl -out before.crl; $root -gencrl -out ca/crl.pem
`

// TestImportedOpenSSLCAKeepsItsIndex: who trusts the files from before sees the same authority, and openssl's index comes out as it went in.
func TestImportedOpenSSLCAKeepsItsIndex(t *testing.T) {
	t.Parallel()
	fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1)).Typed(byHand + `
fails --password-file holdfast ca import sub ca/sub
fails 'password does not decrypt' holdfast ca import sub ca/sub --password-file wrong
fails 'password does not decrypt' holdfast ca import top ca --password-file wrong
fails 'CA:TRUE' holdfast ca import sub --cert good.pem --key good.key
says 'certificates: 3, revocations: 1' holdfast ca import sub ca/sub --password-file word --dry-run
fails 'no CA with that name' holdfast ca show sub
holdfast ca import sub ca/sub --password-file word --chain ca/cert.pem --renewable
holdfast ca import top ca/openssl.cnf --password-file word
holdfast ca log checkpoint > checkpoint; holdfast ca log prove bad.pem --checkpoint checkpoint
says self-signed holdfast ca show top
holdfast cert list sub --output openssl-index | diff - ca/sub/index.txt
holdfast ca crl sub --out sub.crl; holdfast ca crl top --out top.crl
says '0x100[1-3]' openssl crl -in sub.crl -noout -crlnumber
lines() { openssl crl -in $1 -noout -text | sed -n '/^Revoked/,/Signature Alg/p'; }
diff <(lines before.crl) <(lines sub.crl)
fails 'organizationName must match' holdfast cert issue sub --profile client --subject /O=Other/CN=new --out new
holdfast cert issue sub --profile client --subject /O=Example/CN=new --out new
says 'pki.example/sub.crl*not expire' openssl x509 -in new/cert.pem -noout -text -checkend $((99*86400))
holdfast ca show sub --output renew > renew.yaml
holdfast cert renew late.pem --key late.key
fails revoked holdfast cert renew bad.pem --key bad.key
verify='openssl verify -crl_check_all -CAfile chain.pem -CRLfile sub.crl -CRLfile top.crl'
$verify good.pem late.pem new/cert.pem
fails 'unable to get' openssl verify -CAfile new/ca.pem good.pem # as the note of the import says
fails 'certificate revoked' $verify bad.pem

# Somebody went on with openssl. That is added, and what was revoked here stays so.
holdfast cert revoke sub 00
$sub -revoke ca/sub/newcerts/02.pem
says 'new certificates: 0, new revocations: 2' holdfast ca import sub ca/sub --password-file word
holdfast ca crl sub --out sub.crl
for n in good bad late; do fails 'certificate revoked' $verify $n.pem; done

# Both go on: the root renews the intermediate's certificate, and is replaced itself.
holdfast ca show sub --output csr | openssl x509 -req -CA ca/cert.pem -CAkey ca/key.pem -passin file:word -days 2000 -extfile ca/openssl.cnf -extensions sub -out next.pem
holdfast ca accept sub --cert next.pem
holdfast rotate ca top
`)
}

// TestPKCS12FilesInteroperateWithOpenSSL: authorities out of openssl's files, and certificates into files that openssl opens.
func TestPKCS12FilesInteroperateWithOpenSSL(t *testing.T) {
	t.Parallel()
	fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1)).Typed(byHand + `
for form in '' '-keypbe PBE-SHA1-3DES -certpbe PBE-SHA1-3DES -macalg sha1'; do
openssl pkcs12 -export $form -in chain.pem -inkey ca/sub/key.pem -passin 'pass:open sesame' -passout file:word -out sub.p12
fails 'password does not decrypt' holdfast ca import sub sub.p12 --password-file wrong
says 'NOTHING IS REVOKED' holdfast ca import sub sub.p12 --password-file word --dry-run
done
holdfast ca import sub sub.p12 --password-file - --crl before.crl --issued good.pem < word
says 'number 409[7-9], 1 revoked' holdfast ca show sub
holdfast ca show sub --output renew > renew.yaml
fails 'imported as non-renewable' holdfast cert renew good.pem --key good.key
holdfast ca import top --cert ca/cert.pem --key ca/key.pem --password-file word
holdfast cert issue top --profile client --name a --out a; openssl verify -CAfile ca/cert.pem a/cert.pem
holdfast cert issue sub --profile client --name b --out b
holdfast ca pkcs12 b --out b.p12 --truststore t.p12 --password-file word
says 'up to date' holdfast ca pkcs12 b --out b.p12 --password-file word
fails --replace holdfast ca pkcs12 a --out b.p12 --password-file word
fails 'is also an input file' holdfast ca pkcs12 b --out b/key.pem --replace --password-file word
says AES-256 openssl pkcs12 -info -in b.p12 -passin file:word -nodes -out b.out
openssl pkcs12 -in t.p12 -passin file:word -out t.out
openssl verify -CAfile t.out b.out; openssl verify -CAfile ca/cert.pem -untrusted b.out b.out
diff <(openssl pkey -in b.out -pubout) <(openssl x509 -in b/cert.pem -noout -pubkey)
holdfast ca pkcs12 b --out b.p12 --password-file word --legacy --replace
says TripleDES openssl pkcs12 -info -in b.p12 -passin file:word -noout
`)
}

// TestExportedCAKeepsLaterRevocations: the copy from the safe comes into another cluster, but not damaged, and not without a word on later revocations.
func TestExportedCAKeepsLaterRevocations(t *testing.T) {
	t.Parallel()
	fixture.WithClients(t, clustertest.Start(t, clustertest.Server, 1)).Typed(`
there() { env "$THERE" "$BIN" "$@"; }
holdfast ca create web
for n in good bad late; do holdfast cert issue web --profile client --name $n --out $n; done
holdfast ca crl web --out old.crl; holdfast cert revoke web --name bad
fails 'no recovery code or recipient' holdfast ca export web --out web.age
test ! -e web.age
holdfast backup recovery create > code; there backup recovery create > other
fails 'is a built-in CA' holdfast ca export admin --out web.age
holdfast ca export web --out web.age
fails exists holdfast ca export web --out web.age
says 'authority export*web, recipients' holdfast audit show
holdfast cert revoke web --name late; holdfast ca crl web --out new.crl
head -c -1 web.age > cut.age; holdfast backup create all.age
fails corrupt there ca import web cut.age --code-file code --as-of-copy
fails 'does not open' there ca import web web.age --code-file other --as-of-copy
fails 'holdfast restore' there ca import web all.age --code-file code
fails 'holdfast ca import' holdfast backup verify web.age --code-file code
fails 'valid again' there ca import web web.age --code-file code
fails 'valid again' there ca import web web.age --code-file code --crl old.crl
there ca import web web.age --code-file code --crl new.crl
says 'authority import*web ends' there audit show
there cert issue web --profile client --name new --out new; cmp new/ca.pem good/ca.pem
there ca show web --output renew > good/renew.yaml; there cert renew good
there ca crl web --out there.crl
verify='openssl verify -crl_check -CAfile good/ca.pem -CRLfile there.crl'
$verify good/cert.pem new/cert.pem
for n in bad late; do fails 'certificate revoked' $verify $n/cert.pem; done
holdfast ca import web web.age --code-file code --as-of-copy
says '2 revoked' holdfast ca show web
`, "THERE=HOME="+clustertest.Start(t, clustertest.Server, 1).Admin.Path("home"))
}
