import dev.leasehold.Leasehold
import java.time.Duration
import kotlinx.coroutines.coroutineScope
import kotlinx.coroutines.future.await
import kotlinx.coroutines.future.future

fun charge(token: Long) = println("charged with $token")

suspend fun main() {
    Leasehold.fromEnvironment().use { locks ->
        // The test puts the manual's Kotlin sample here.
    }
}
