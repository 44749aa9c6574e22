// One candidate of client-go's leader election.
//
//	Usage: candidate KUBECONFIG NAMESPACE LEASE DURATION
//
// Prints "held PID" when it leads. Then it answers the lines "check" and "release" with "ok", or
// with "Lost" if it no longer leads.
package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coordination "k8s.io/client-go/kubernetes/typed/coordination/v1"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/tools/leaderelection"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
)

func main() {
	config, err := clientcmd.BuildConfigFromFlags("", os.Args[1])
	check(err)
	duration, err := time.ParseDuration(os.Args[4])
	check(err)
	ctx, resign := context.WithCancel(context.Background())
	defer resign()
	leading, ended := make(chan context.Context, 1), make(chan struct{})
	go leaderelection.RunOrDie(ctx, leaderelection.LeaderElectionConfig{
		Lock: &resourcelock.LeaseLock{
			LeaseMeta:  metav1.ObjectMeta{Namespace: os.Args[2], Name: os.Args[3]},
			Client:     coordination.NewForConfigOrDie(config),
			LockConfig: resourcelock.ResourceLockConfig{Identity: fmt.Sprint("go-", os.Getpid())},
		},
		LeaseDuration:   duration,
		RenewDeadline:   duration * 2 / 3,
		RetryPeriod:     duration / 15,
		ReleaseOnCancel: true,
		Callbacks: leaderelection.LeaderCallbacks{
			OnStartedLeading: func(term context.Context) { leading <- term },
			OnStoppedLeading: func() { close(ended) },
		},
	})
	term := <-leading
	fmt.Println("held", os.Getpid())
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		answer := "ok"
		if term.Err() != nil {
			answer = "Lost"
		}
		if lines.Text() == "release" {
			resign()
			<-ended
		}
		fmt.Println(answer)
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
