package history

import "slices"

func checkBank(r *Result, txns []Txn, final State) {
	unexplained := map[Transfer]bool{}
	balances := make([]int64, len(final.Balances))
	for _, transfer := range final.Ledger {
		unexplained[transfer] = true
		balances[transfer.From] -= transfer.Amount
		balances[transfer.To] += transfer.Amount
	}
	if !slices.Equal(balances, final.Balances) {
		r.report(WrongBalance, "the final balances are %v, but the ledger gives %v", final.Balances, balances)
	}
	for _, t := range txns {
		if total := sum(t.Balances); t.Outcome == Committed && total != 0 {
			r.report(WrongBalance, "%v read a total of %d", t, total)
		}
		if t.Transfer == nil || t.Outcome == Aborted {
			continue
		}
		if t.Outcome == Committed && !unexplained[*t.Transfer] {
			r.report(LostWrite, "the ledger lacks transfer %d of %v", t.Transfer.ID, t)
		}
		delete(unexplained, *t.Transfer)
	}
	for _, transfer := range final.Ledger {
		if unexplained[transfer] {
			r.report(PhantomWrite, "the ledger has transfer %d, which was aborted or never attempted", transfer.ID)
		}
	}
}

func sum(values []int64) (total int64) {
	for _, v := range values {
		total += v
	}
	return total
}
