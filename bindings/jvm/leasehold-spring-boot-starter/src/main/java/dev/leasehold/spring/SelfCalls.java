package dev.leasehold.spring;

import java.io.IOException;
import java.io.InputStream;
import java.lang.classfile.ClassFile;
import java.lang.classfile.ClassModel;
import java.lang.classfile.MethodModel;
import java.lang.constant.ClassDesc;
import java.lang.invoke.MethodType;
import java.lang.reflect.AccessFlag;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.util.ClassUtils;

/** Refuses a bean that calls a {@link WithLock} method on {@code this}, and so past its proxy. */
final class SelfCalls {
  private final Class<?> beanClass;
  private final List<Method> methods = new ArrayList<>();
  private final List<Call> calls = new ArrayList<>();

  /** A constructor has no {@code caller}. */
  private record Call(@Nullable Method caller, Class<?> callerClass, String signature) {}

  private SelfCalls(Class<?> beanClass) {
    this.beanClass = beanClass;
    for (Class<?> type : supertypes(beanClass).distinct().toList()) {
      methods.addAll(List.of(type.getDeclaredMethods()));
      read(type, type);
      Stream.of(type.getNestMembers())
          .filter(it -> it.isAnonymousClass() && type.equals(it.getEnclosingClass()))
          .forEach(it -> read(it, type));
    }
  }

  static void refuse(Method locked, Class<?> beanClass) {
    // In the default methods of a repository or of a client, `this` is the proxy.
    if (!beanClass.isInterface()) {
      new SelfCalls(beanClass)
          .unlockedCaller(locked, locks(locked), new HashSet<>())
          .ifPresent(caller -> {
            throw new IllegalArgumentException(
                caller
                    + " calls it on this, which bypasses the proxy and takes no lock; move"
                    + " one of the two to another bean, or give the caller the same lock name");
          });
    }
  }

  /** Follows lambdas, and private and static methods, up to a method that others can call. */
  private Optional<String> unlockedCaller(Method callee, Set<String> needed, Set<Method> seen) {
    for (Call call : callsOf(callee)) {
      Method caller = call.caller();
      if (caller == null) {
        return Optional.of("the constructor of " + call.callerClass().getSimpleName());
      }
      if (!seen.add(caller) || !runsOnTarget(caller)) {
        continue;
      }
      if (isStatic(caller)
          || (isPrivate(caller) && (caller.isSynthetic() || !callsOf(caller).isEmpty()))) {
        Optional<String> outer = unlockedCaller(caller, needed, seen);
        if (outer.isPresent()) {
          return outer;
        }
      } else if (!locks(caller).containsAll(needed)) {
        return Optional.of(call.callerClass().getSimpleName() + "." + caller.getName());
      }
    }
    return Optional.empty();
  }

  private List<Call> callsOf(Method callee) {
    if (isStatic(callee)) {
      String qualified = callee.getDeclaringClass().descriptorString() + signature(callee);
      return calls.stream().filter(it -> it.signature().equals(qualified)).toList();
    }
    if (isPrivate(callee)) {
      return calls.stream()
          .filter(it -> it.callerClass().equals(callee.getDeclaringClass()))
          .filter(it -> it.signature().equals(signature(callee)))
          .toList();
    }
    Set<String> signatures =
        methods.stream()
            .filter(it -> AnnotatedMethods.leadsTo(it, callee, beanClass))
            .map(SelfCalls::signature)
            .collect(Collectors.toSet());
    return calls.stream().filter(it -> signatures.contains(it.signature())).toList();
  }

  /** A final method and a bridge run on the proxy, and an overridden one may never run. */
  private boolean runsOnTarget(Method method) {
    return isPrivate(method)
        || isStatic(method)
        || (!Modifier.isFinal(method.getModifiers())
            && !method.isBridge()
            && AnnotatedMethods.leadsTo(method, method, beanClass));
  }

  /**
   * The method's lock names without their expressions. A caller that has the callee's probably
   * holds its lock, and could not call the proxy, because locks are not reentrant.
   */
  private static Set<String> locks(Method method) {
    return Stream.ofNullable(AnnotatedElementUtils.findMergedAnnotation(method, WithLock.class))
        .flatMap(it -> Stream.concat(Stream.of(it.value()), Stream.of(it.names())))
        .filter(it -> !it.isEmpty())
        .map(it -> it.replaceAll("#\\{[^}]*}", "#{}"))
        .collect(Collectors.toSet());
  }

  /** Reads {@code type}, which is {@code owner} or an anonymous class in one of its methods. */
  private void read(Class<?> type, Class<?> owner) {
    try (InputStream bytes = type.getResourceAsStream(ClassUtils.getClassFileName(type))) {
      // A class that was generated at run time has no file.
      if (bytes != null) {
        ClassModel model = ClassFile.of().parse(bytes.readAllBytes());
        model.methods().forEach(it -> read(it, model.thisClass().asSymbol(), type, owner));
      }
    } catch (IOException | IllegalArgumentException unreadable) {
      // No call is certain then.
    }
  }

  private void read(MethodModel method, ClassDesc declaring, Class<?> type, Class<?> owner) {
    boolean isOwner = type.equals(owner);
    String signature = method.methodName().stringValue() + method.methodType().stringValue();
    Method caller = isOwner ? declared(type, signature) : type.getEnclosingMethod();
    int bean = isOwner ? 0 : ReceiverTracker.NO_VARIABLE;
    if (method.flags().has(AccessFlag.STATIC)) {
      bean = ReceiverTracker.receiverOfStatic(declaring, method.methodTypeSymbol());
      if (!isOwner || caller == null || bean == ReceiverTracker.NO_VARIABLE) {
        return;
      }
    }
    var tracker = new ReceiverTracker(bean, it -> calls.add(new Call(caller, owner, it)));
    method.code().ifPresent(code -> code.forEach(tracker));
  }

  private static @Nullable Method declared(Class<?> type, String signature) {
    return Stream.of(type.getDeclaredMethods())
        .filter(it -> signature(it).equals(signature))
        .findFirst()
        .orElse(null);
  }

  /** The class and its supertypes, except those of the JDK. */
  private static Stream<Class<?>> supertypes(Class<?> type) {
    if (type.getName().startsWith("java.")) {
      return Stream.empty();
    }
    Stream<Class<?>> parents =
        Stream.concat(
            Stream.<Class<?>>ofNullable(type.getSuperclass()), Stream.of(type.getInterfaces()));
    return Stream.concat(Stream.of(type), parents.flatMap(SelfCalls::supertypes));
  }

  private static String signature(Method method) {
    MethodType type = MethodType.methodType(method.getReturnType(), method.getParameterTypes());
    return method.getName() + type.descriptorString();
  }

  private static boolean isPrivate(Method method) {
    return Modifier.isPrivate(method.getModifiers());
  }

  private static boolean isStatic(Method method) {
    return Modifier.isStatic(method.getModifiers());
  }
}
