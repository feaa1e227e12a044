package kerberostest

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/jcmturner/gokrb5/v8/crypto"
	"github.com/jcmturner/gokrb5/v8/iana/keyusage"
	"github.com/jcmturner/gokrb5/v8/iana/msgtype"
	"github.com/jcmturner/gokrb5/v8/messages"
	"github.com/jcmturner/gokrb5/v8/types"
)

// StartKDC issues tickets for one user and one service until the test ends, and sets $KRB5_CONFIG.
// It checks no request, but only a client with the user's key can read its answers.
func StartKDC(t testing.TB, user, service Key) {
	conn, path := must(net.ListenPacket("udp", "127.0.0.1:0")), filepath.Join(t.TempDir(), "krb5.conf")
	var running sync.WaitGroup
	t.Cleanup(func() { _ = conn.Close(); running.Wait() })
	_, realm := split(user.Principal)
	if err := os.WriteFile(path, fmt.Appendf(nil, "[realms]\n%s = {\nkdc = %s\n}\n", realm, conn.LocalAddr()), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("KRB5_CONFIG", path)
	granting := NewLogin(user.Principal, NewKey("krbtgt/"+realm+"@"+realm, 1), time.Now())
	running.Go(func() {
		for packet := make([]byte, 4096); ; {
			n, client, err := conn.ReadFrom(packet)
			if err != nil {
				return
			}
			var first messages.ASReq
			var second messages.TGSReq
			if first.Unmarshal(packet[:n]) == nil {
				r := messages.ASRep{KDCRepFields: granting.reply(msgtype.KRB_AS_REP, first.ReqBody, user.Value(), keyusage.AS_REP_ENCPART)}
				_, _ = conn.WriteTo(must(r.Marshal()), client)
			} else if second.Unmarshal(packet[:n]) == nil {
				l := NewLogin(user.Principal, service, time.Now())
				r := messages.TGSRep{KDCRepFields: l.reply(msgtype.KRB_TGS_REP, second.ReqBody, granting.Ticket.Key, keyusage.TGS_REP_ENCPART_SESSION_KEY)}
				_, _ = conn.WriteTo(must(r.Marshal()), client)
			}
		}
	})
}

// reply returns the login's ticket, and its session key encrypted with a key of the client.
func (l *Login) reply(kind int, to messages.KDCReqBody, key types.EncryptionKey, usage uint32) messages.KDCRepFields {
	part := messages.EncKDCRepPart{Key: l.Ticket.Key, Nonce: to.Nonce, Flags: l.Ticket.Flags, AuthTime: l.Ticket.AuthTime, EndTime: l.Ticket.EndTime,
		LastReqs: []messages.LastReq{{LRValue: l.Ticket.AuthTime}}, SRealm: to.Realm, SName: to.SName, CAddr: to.Addresses}
	return messages.KDCRepFields{PVNO: 5, MsgType: kind, CRealm: l.Ticket.CRealm, CName: l.Ticket.CName, Ticket: l.Request().Ticket,
		EncPart: must(crypto.GetEncryptedData(must(part.Marshal()), key, usage, 0))}
}
