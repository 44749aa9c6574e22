// The Kubernetes baseline: the workload of src/hand_off.rs with client-go's leader election, its
// usual timing and ReleaseOnCancel.
//
// Prints one hand-off latency per line, in nanoseconds.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"log/slog"
	"math/rand/v2"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordination "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/klog/v2"
)

const retryPeriod = 2 * time.Second

var (
	kubeconfig = flag.String("kubeconfig", "", "path of the kubeconfig")
	namespace  = flag.String("namespace", "", "namespace of the Lease")
	waiters    = flag.Int("waiters", 1, "number of candidates beside the leader")
	grants     = flag.Int("grants", 0, "number of hand-offs")
	hold       = flag.Duration("hold", 0, "how long to lead before a hand-off")

	elected = make(chan context.CancelFunc)
)

func main() {
	flag.Parse()
	klog.SetSlogLogger(slog.New(slog.DiscardHandler))
	go campaign("first")
	resign := <-elected
	// Candidates poll, and real ones do so at unrelated times.
	for waiter := range *waiters {
		time.AfterFunc(rand.N(retryPeriod), func() { campaign(fmt.Sprint("waiter-", waiter)) })
	}
	time.Sleep(2 * retryPeriod)
	for grant := range *grants {
		released := time.Now()
		resign()
		resign = <-elected
		fmt.Println(time.Since(released).Nanoseconds())
		go campaign(fmt.Sprint("successor-", grant))
		time.Sleep(*hold)
	}
}

func campaign(identity string) {
	config, err := clientcmd.BuildConfigFromFlags("", *kubeconfig)
	if err != nil {
		log.Fatal(err)
	}
	ctx, resign := context.WithCancel(context.Background())
	defer resign()
	leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
		Lock: &resourcelock.LeaseLock{
			LeaseMeta:  metav1.ObjectMeta{Namespace: *namespace, Name: "go"},
			Client:     coordination.NewForConfigOrDie(config),
			LockConfig: resourcelock.ResourceLockConfig{Identity: identity},
		},
		LeaseDuration:   15 * time.Second,
		RenewDeadline:   10 * time.Second,
		RetryPeriod:     retryPeriod,
		ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(context.Context) { elected <- resign },
			OnStoppedLeading: func() {},
		},
	})
}
