package quota

import (
	"maps"
	"math"
	"strings"
	"sync"
	"time"
)

// Window is how long a client without use saves its quota up: Kafka's ten whole
// samples of a second (quota.window.num, quota.window.size.seconds).
const Window = 10 * time.Second

// accountsMax bounds the accounts that are kept: 40 MB with the longest names. So
// many are used within Window only by clients that change their names, and those
// have a full account each time anyway.
const accountsMax = 20_000

// Ledger keeps what clients have used. The zero value is ready. It is safe for
// concurrent use.
type Ledger struct {
	mu        sync.Mutex
	accounts  map[account]balance
	forgotten time.Time // when full accounts were dropped last
}

// Take counts what a client has used, and returns how long it has to wait until it is within its
// quota again. With n 0 it only asks, and a negative n returns some.
func (l *Ledger) Take(t *Table, k Kind, c Client, n float64, now time.Time) (wait time.Duration) {
	perSecond, a := t.find(k, c)
	if perSecond == 0 {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.open(&a, perSecond, now)
	b.left = min(b.left-n, b.full())
	l.accounts[a] = b
	return b.wait(k.waitMax())
}

// TryTake is Take for requests that are refused if the client is over its quota. Then it counts
// nothing, and returns the wait. Otherwise the client need not wait, however much it uses.
func (l *Ledger) TryTake(t *Table, k Kind, c Client, n float64, now time.Time) (wait time.Duration) {
	perSecond, a := t.find(k, c)
	if perSecond == 0 {
		return 0
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	b := l.open(&a, perSecond, now)
	if wait = b.wait(k.waitMax()); wait == 0 {
		b.left -= n
	}
	l.accounts[a] = b
	return wait
}

// open finds an account, or makes a full one. It cuts long names.
func (l *Ledger) open(a *account, perSecond float64, now time.Time) balance {
	a.User, a.ClientID = cutName(a.User), cutName(a.ClientID)
	b, known := l.accounts[*a]
	if !known {
		a.User, a.ClientID = strings.Clone(a.User), strings.Clone(a.ClientID)
		l.forget(now)
	}
	return b.later(perSecond, now)
}

// cutName returns a copy of the start of a long name. A known account needs the copy, too: each
// assignment to a map also replaces the strings in its key.
func cutName(name string) string {
	if len(name) <= nameBytesMax {
		return name
	}
	return strings.Clone(name[:nameBytesMax])
}

// forget makes room for a new account: once in a Window it drops those that are full,
// and when there are too many, any one.
func (l *Ledger) forget(now time.Time) {
	if l.accounts == nil {
		l.accounts = map[account]balance{}
	}
	if now.Sub(l.forgotten) >= Window {
		l.forgotten = now
		maps.DeleteFunc(l.accounts, func(_ account, b balance) bool {
			b = b.later(b.perSecond, now)
			return b.left == b.full()
		})
	}
	for a := range l.accounts {
		if len(l.accounts) < accountsMax {
			return
		}
		delete(l.accounts, a)
	}
}

// balance is what an account may use.
type balance struct {
	perSecond float64
	left      float64 // at the time at; below 0 it is owed
	at        time.Time
}

func (b balance) full() float64 { return b.perSecond * Window.Seconds() }

// later is the balance at a later time, under the quota that holds then.
func (b balance) later(perSecond float64, now time.Time) balance {
	if b.perSecond != perSecond {
		b = balance{perSecond: perSecond, at: now}
		b.left = b.full()
	}
	if passed := now.Sub(b.at); passed > 0 {
		b.left, b.at = min(b.left+perSecond*passed.Seconds(), b.full()), now
	}
	return b
}

// wait returns how long it takes until the balance is even, in whole milliseconds, as in answers.
func (b balance) wait(most time.Duration) time.Duration {
	if b.left >= 0 {
		return 0
	}
	ms := math.Ceil(-b.left / b.perSecond * 1000)
	return time.Duration(min(ms, float64(most.Milliseconds()))) * time.Millisecond
}
