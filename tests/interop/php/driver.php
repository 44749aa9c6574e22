<?php
// Does with PHP's lock libraries what the interoperability tests say, one line each way.
//
// Usage: php driver.php URL
// try LIBRARY KEY TTL_MS -> held | busy | error WHY
// release                -> released | error WHY

declare(strict_types=1);

require 'Illuminate/Cache/autoload.php';
require 'Illuminate/Redis/autoload.php';
require 'Symfony/Component/Lock/autoload.php';

use Illuminate\Cache\RedisLock;
use Illuminate\Redis\Connections\PhpRedisConnection;
use Symfony\Component\Lock\LockFactory;
use Symfony\Component\Lock\Store\RedisStore;

$server = parse_url($argv[1]);
$redis = new Redis();
$redis->connect($server['host'], $server['port']);
$held = null;
while (($line = fgets(STDIN)) !== false) {
    [$word, $library, $key, $ttl] = explode(' ', trim($line)) + ['', '', '', '0'];
    try {
        if ($word === 'release') {
            $held->release();
            echo "released\n";
            continue;
        }
        $seconds = intdiv((int) $ttl, 1000);
        $lock = match ($library) {
            'laravel' => new RedisLock(new PhpRedisConnection($redis), $key, $seconds),
            'symfony' => (new LockFactory(new RedisStore($redis)))->createLock($key, $seconds, false),
        };
        $isHeld = $lock->acquire();
        $held = $isHeld ? $lock : $held;
        echo $isHeld ? "held\n" : "busy\n";
    } catch (Throwable $error) {
        echo 'error ', strtr($error->getMessage(), "\n", ' '), "\n";
    }
}
